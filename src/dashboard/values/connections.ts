import { count } from './format.js';

/**
 * Describes the connections of a tenant. Its usage and its quota include the internal sessions, which the totals of the
 * nodes leave out, so they are shown apart.
 */
export function connectionsText(used: number, internal: number): string {
  // The usage is up to two seconds older than the list of sessions.
  const clients = count(Math.max(0, used - internal));
  return internal === 0 ? clients : `${clients} + ${count(internal)} internal`;
}
