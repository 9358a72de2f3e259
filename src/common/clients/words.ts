/** The phrases that errors, explanations and tables share. */
import { BRIDGE_ID_PREFIX } from '../contract/bridges.js';
import type { SubscriptionView } from './clients.js';

/** A client may have sent 65,535 bytes of user name, which would make a page too large for RPC. */
const USER_LENGTH_MAX = 256;

export function shortened(user: string): string {
  return user.length > USER_LENGTH_MAX ? `${user.slice(0, USER_LENGTH_MAX)}…` : user;
}

/** Quotes a name that a client has chosen, so that its ends are clear. */
export function quote(text: string): string {
  return JSON.stringify(text);
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/**
 * Names the state of a session. The running session of a bridge, sink or queue is internal: it is always connected to
 * its own node, which says nothing about its target.
 */
export function stateName({
  clientId,
  connected,
}: Pick<SubscriptionView, 'clientId' | 'connected'>): 'connected' | 'disconnected' | 'internal' {
  if (!connected) return 'disconnected';
  return clientId.startsWith(BRIDGE_ID_PREFIX) ? 'internal' : 'connected';
}

/** Names the options that a subscription has set. The text is empty if there are none. */
export function optionsOf({ noLocal, retainAsPublished, subscriptionId }: SubscriptionView): string {
  const options = [
    noLocal && 'no local',
    retainAsPublished && 'retain as published',
    subscriptionId && `id ${subscriptionId}`,
  ];
  return options.filter(Boolean).join(', ');
}

/** Says which nodes did not answer. */
export function silenceOf(missing: readonly string[]): string {
  const isOne = missing.length === 1;
  return `${isOne ? 'node' : 'nodes'} ${missing.join(', ')} did not answer or ${isOne ? 'runs' : 'run'} an older release`;
}

/** The beginning of an explanation that names a `deny` rule. */
export const DENY_RULE = 'the rule "deny ';

/** Names the permissions to join a queue and to read its jobs. */
export function workerRightsText({
  name,
  filter,
}: {
  readonly name: string;
  readonly filter: string;
}): string {
  return `a worker needs the rules "allow subscribe $queue/${name}" and "allow subscribe ${filter}"`;
}
