/** Sums up the dead letters of each source, and phrases the findings about them. */
import { counted } from '../../clients/words.js';
import { DEAD_LETTERS_ID_PREFIX, QUEUE_SOURCE_PREFIX } from '../../contract/dead-letters.js';
import { clean, type Finding, note, wrong } from '../../control/finding.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { type OwnSession, ownSessions } from '../clients/own-queues.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';

export interface SourceName {
  readonly tenant: string;
  readonly source: string;
}

export interface SourceRow extends SourceName {
  readonly messages: number;
  readonly bytes: number;
  readonly bytesMax: number;
  readonly isFull: boolean;
  readonly waits: boolean;
  readonly dropped: number;
}

export interface LettersReport {
  readonly items: readonly SourceRow[];
  readonly missing: readonly string[];
}

const FULL_SHARE = 0.9;

/** Returns the sources that have dead letters. */
export async function reportLetters(access: ClusterAccess, tenant?: string): Promise<LettersReport> {
  const context = new RequestContext(access);
  const sessions = await ownSessions(context, { tenant, prefix: DEAD_LETTERS_ID_PREFIX });
  return { items: sessions.filter(one => one.queuedMessages > 0).map(rowOf), missing: context.missing };
}

function rowOf(session: OwnSession): SourceRow {
  const { tenant, clientId, queuedMessages: messages, queuedBytes: bytes, queueDropped, queue } = session;
  const bytesMax = queue?.limits.queueBytesMax ?? 0;
  const waits = queue?.limits.queueDropPolicy === 'newest';
  const isFull = bytesMax > 0 && bytes + bytes / messages > bytesMax * FULL_SHARE;
  const source = clientId.slice(DEAD_LETTERS_ID_PREFIX.length);
  // A source that waits repeats each letter that was refused.
  return { tenant, source, messages, bytes, bytesMax, isFull, waits, dropped: waits ? 0 : queueDropped };
}

export function letterFindings(rows: readonly SourceRow[]): Finding[] {
  return rows.map(({ tenant, source, messages, isFull, waits, dropped }) => {
    const isDefault = tenant === DEFAULT_TENANT;
    const title = source.startsWith(QUEUE_SOURCE_PREFIX) ? source.replace('/', ' ') : `sink ${source}`;
    const has = clean(
      `The ${title}${isDefault ? '' : ` of the tenant ${tenant}`} has ${counted(messages, 'dead letter')}.`,
    );
    const lost = dropped === 0 ? '' : ` It has dropped ${counted(dropped, 'older one')} for lack of space.`;
    const command = clean(`shoalmq dead-letters list ${source}${isDefault ? '' : ` --tenant ${tenant}`}`);
    const remedy = `Read the reasons in the dashboard or with "${command}". Repair the cause and send them again, or delete them.`;
    if (!isFull) return note(has + lost, remedy);
    return wrong(
      `${has} Their space is nearly or wholly used, and further ones ${waits ? 'hold up its backlog' : 'displace the oldest'}.${lost}`,
      `${remedy} limits.deadLetterBytesMax sets their space, within a quarter of the tenant's quotas.queuedBytesMax.`,
    );
  });
}
