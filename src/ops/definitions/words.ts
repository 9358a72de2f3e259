/** The sentences about chains that the commands and the dashboard share. */
import type { ClientCounts } from './thread-messages.js';

export const WITHOUT_CHAIN = {
  login: 'no password is checked, so every client that reaches a listener is admitted',
  rights: 'every client may use all topics of its tenant, unless its login brings rules',
} as const;

export function effectText({ connected, disconnected, refused }: Readonly<ClientCounts>): string {
  if (connected === 0) return 'No client is connected now.';
  const others = disconnected - refused;
  const ofAll = `${refused} of ${connected} connected ${connected === 1 ? 'client' : 'clients'} would be refused`;
  return others === 0 ? `${ofAll}.` : `${ofAll}, and ${others} would have to log in again.`;
}
