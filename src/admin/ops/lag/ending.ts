/** Ends a shared group whose members are all offline. */

import pMap from 'p-map';
import { type ClientDetails, type Clients, ClientsError } from '../../../common/clients/clients.js';
import { counted, quote, silenceOf } from '../../../common/clients/words.js';
import { deletes, type Effect } from '../../control/consequences.js';
import type { Entry } from './readings.js';

const AT_ONCE = 16;

export interface Ending {
  readonly effects: readonly Effect[];
  /** Unsubscribes all members, and ends the sessions that have no other subscription. */
  run(): Promise<{ readonly unsubscribed: number; readonly endedSessions: number }>;
}

/** @throws ClientsError if a member is connected, or may be. */
export async function planEnding(
  clients: Pick<Clients, 'get' | 'unsubscribe' | 'endSession'>,
  { lag: { tenant, name }, members }: Entry,
  silent: readonly string[],
): Promise<Ending> {
  if (silent.length > 0)
    throw new ClientsError('unavailable', `the group may have further members, because ${silenceOf(silent)}`);
  refuseConnected(members.find(({ isConnected }) => isConnected));
  const each = <T, R>(items: readonly T[], run: (item: T) => Promise<R>) =>
    pMap(items, run, { concurrency: AT_ONCE });
  const all = await each(members, ({ clientId }) => clients.get({ tenant, clientId }));
  refuseConnected(all.find(({ connected }) => connected));
  const ended = all.filter(({ subscriptions }) => subscriptions.every(({ filter }) => filter === name));
  return {
    effects: effectsOf(`group ${name}`, all, ended),
    async run() {
      // The messages of an ended session would otherwise move to the remaining members.
      await each(all, ({ clientId }) => clients.unsubscribe({ tenant, clientId }, [name]));
      await each(ended, ({ clientId }) => clients.endSession({ tenant, clientId }));
      return { unsubscribed: all.length, endedSessions: ended.length };
    },
  };
}

function refuseConnected(member: { readonly clientId: string } | undefined): void {
  if (member !== undefined)
    throw new ClientsError('conflict', `the member ${quote(member.clientId)} is connected; stop it first`);
}

function effectsOf(
  subject: string,
  all: readonly ClientDetails[],
  ended: readonly ClientDetails[],
): Effect[] {
  const idsOf = (clients: readonly ClientDetails[]) => clients.map(({ clientId }) => clientId);
  const kept = [...new Set(all).difference(new Set(ended))];
  const messages = ended.reduce((sum, { queuedMessages }) => sum + queuedMessages, 0);
  const subscriptions = deletes(subject, 'subscriptions', kept.length, { names: idsOf(kept) });
  return [
    deletes(subject, 'messages', messages),
    deletes(subject, 'sessions', ended.length, { names: idsOf(ended) }),
    {
      ...subscriptions,
      text: `${subscriptions.text} The queued messages and other subscriptions of ${counted(kept.length, 'such member')} stay.`,
    },
  ];
}
