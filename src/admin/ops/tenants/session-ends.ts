/** Foretells which offline sessions a tenant's lower settings end, and when. It also applies a lower limit of expiry to them. */

import { bytesShortageOf } from '../../../broker/tenants/queue-quota.js';
import { AMOUNT } from '../../../broker/tenants/tenants.js';
import { duration } from '../../../common/base/duration.js';
import { amountText } from '../../../common/base/units.js';
import { type Client, type Clients, ClientsError } from '../../../common/clients/clients.js';
import { counted } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { ABANDONED_MS } from '../../../common/contract/shortages.js';
import { countText, deletes, type Effect, namesText } from '../../control/consequences.js';
import { QUOTA_LABELS } from './quota-labels.js';

const BATCH = 64;

/** A tenant's persistent sessions, without the broker's own. */
interface Sessions {
  readonly clients: Clients;
  readonly tenant: string;
  readonly title: string;
  readonly stored: readonly Client[];
  readonly isComplete: boolean;
  readonly nowMs: number;
}

/** The quotas that abandoned sessions can relieve, each with a session's part of it and the event that ends them. */
const RELIEFS = {
  persistentSessions: { partOf: () => 1, when: 'a client next asks for a new stored session' },
  subscriptions: { partOf: (one: Client) => one.subscriptionCount, when: 'a client next subscribes' },
  queuedBytes: { partOf: (one: Client) => one.queuedBytes, when: 'the tenant next has traffic' },
};
type RelievedQuota = keyof typeof RELIEFS;
export const RELIEVED_QUOTAS = Object.keys(RELIEFS) as RelievedQuota[];

const awayMsOf = ({ disconnectedAtMs = Infinity }: Client, nowMs: number) => nowMs - disconnectedAtMs;
const messagesOf = (all: readonly Client[]) => all.reduce((sum, one) => sum + one.queuedMessages, 0);

/** The messages are an effect of their own, so that consent has their count too. */
function endsOf(
  { title, isComplete }: Sessions,
  ended: readonly Client[],
  textOf: (names: string) => string,
): Effect[] {
  const examples = ended.map(({ clientId }) => clientId);
  const sessions = deletes(title, 'storedSessions', ended.length, { examples, isComplete });
  const messages = deletes(title, 'queuedMessages', messagesOf(ended));
  return [
    { ...sessions, text: `${textOf(namesText({ examples }))}${isComplete ? '' : ' There may be more.'}` },
    { ...messages, text: `These sessions hold ${countText('queuedMessages', messages.count!)}.` },
  ];
}

/** Unless `isThorough`, it leaves out the sessions whose clients can still return in time. */
export function expiriesOf(sessions: Sessions, secondsMax: number, isThorough: boolean): Effect[] {
  const { title, stored, nowMs } = sessions;
  const isLate = (one: Client) => awayMsOf(one, nowMs) > secondsMax * 1_000;
  const ended = stored.filter(
    one => !one.connected && one.expirySeconds > secondsMax && (isThorough || isLate(one)),
  );
  const late = ended.filter(isLate).length;
  const limit = amountText(secondsMax, 'seconds');
  return endsOf(sessions, ended, names => {
    const which = `${counted(ended.length, 'offline session')} of the ${title}${names}`;
    if (late === ended.length) return `Ends ${which}, at once.`;
    const when = `when its client has been offline for ${limit}`;
    return `Ends up to ${which}: ${late > 0 ? `${late} at once, and each other` : 'each'} ${when}.`;
  });
}

/** Returns the oldest first. Only the stores know how much of an absence was the broker's own downtime, which does not count. */
async function abandonedOf({ clients, tenant, stored, isComplete, nowMs }: Sessions): Promise<Client[]> {
  const old = stored
    .filter(one => awayMsOf(one, nowMs) > ABANDONED_MS)
    .sort((one, other) => one.disconnectedAtMs! - other.disconnectedAtMs!);
  if (old.length === 0 || !isComplete) return old;
  const { sessions, missing } = await clients.endAbandoned({ tenant, dryRun: true });
  return missing.length > 0 ? old : old.slice(0, sessions);
}

/** Chooses as storage/inbox/background/evictions.ts does. Each store ranks only its own sessions, so this is an estimate. */
export async function evictionsOf(
  sessions: Sessions,
  kind: RelievedQuota,
  used: number,
  quota: number,
): Promise<Effect[]> {
  const { title } = sessions;
  const { partOf, when } = RELIEFS[kind];
  if (used < quota) return [];
  const abandoned = (await abandonedOf(sessions))
    .filter(one => partOf(one) > 0)
    .sort((one, other) => partOf(other) - partOf(one));
  let lacking =
    kind === 'queuedBytes'
      ? bytesShortageOf(Object.assign([], { [AMOUNT.QUEUED_BYTES]: used }), quota)!.amount
      : used - quota + 1;
  const ended = abandoned.filter(one => (lacking -= partOf(one)) + partOf(one) > 0);
  const others = abandoned.length - ended.length;
  return endsOf(
    sessions,
    ended,
    names =>
      `When ${when}, the quota "${QUOTA_LABELS[`${kind}Max`]}" ends about ${counted(ended.length, 'session')} of the ${title}${names}. Only sessions that have been offline for over ${duration(ABANDONED_MS)} end${others > 0 ? `, and up to ${others} more may follow when room is needed again` : ''}.`,
  );
}

/**
 * Gives a lower expiry to the sessions that were offline at `changedAtMs`, and returns how many could not be changed. The
 * clients that the change itself has disconnected were not announced, and keep their expiry until they return.
 *
 * @throws ClientsError.
 */
export async function shortenExpiries(
  clients: Clients,
  tenant: string,
  seconds: number,
  changedAtMs: number,
): Promise<number> {
  let failures = 0;
  const shorten = ({ clientId }: Client) =>
    clients.shortenExpiry({ tenant, clientId }, seconds).catch(error => {
      if (!(error instanceof ClientsError)) throw error;
      if (error.kind !== 'not-found') failures++;
    });
  const isLonger = ({ clientId, disconnectedAtMs = Infinity, expirySeconds }: Client) =>
    disconnectedAtMs < changedAtMs && expirySeconds > seconds && !clientId.startsWith(BRIDGE_ID_PREFIX);
  let cursor: string | undefined;
  do {
    const page = await clients.list({ tenant, limit: BATCH, cursor });
    await Promise.all(page.items.filter(isLonger).map(shorten));
    cursor = page.cursor;
  } while (cursor !== undefined);
  return failures;
}
