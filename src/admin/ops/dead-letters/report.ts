/** Sums up the dead letters of each source, and phrases the findings about them. */
import { counted } from '../../../common/clients/words.js';
import { DEAD_LETTERS_ID_PREFIX, QUEUE_SOURCE_PREFIX } from '../../../common/contract/dead-letters.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { clean, type Finding, note, wrong } from '../../control/finding.js';
import { type OwnSession, ownSessions } from '../clients/own-queues.js';
import { type ClusterAccess, RequestContext } from '../clients/request-context.js';

export interface SourceName {
  readonly tenant: string;
  readonly source: string;
}

export interface SourceRow extends SourceName {
  readonly messages: number;
  readonly bytes: number;
  /** The size that the letters can reach, with the room that the disk has now. */
  readonly bytesMax: number;
  readonly isFull: boolean;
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
  const { tenant, clientId, queuedMessages: messages, queuedBytes: bytes, queue } = session;
  const roomBytes = Math.floor(Math.max(0, queue?.growthBytes ?? 0));
  const bytesMax = Math.max(
    queue?.limits.queueBytesMax ?? 0,
    queue?.growthBytes === undefined ? 0 : bytes + roomBytes,
  );
  const isFull = bytesMax > 0 && bytes + bytes / messages > bytesMax * FULL_SHARE;
  const source = clientId.slice(DEAD_LETTERS_ID_PREFIX.length);
  return { tenant, source, messages, bytes, bytesMax, isFull };
}

export function letterFindings(rows: readonly SourceRow[]): Finding[] {
  return rows.map(({ tenant, source, messages, isFull }) => {
    const isDefault = tenant === DEFAULT_TENANT;
    const isQueue = source.startsWith(QUEUE_SOURCE_PREFIX);
    const title = isQueue ? source.replace('/', ' ') : `bridge ${source}`;
    const has = clean(
      `The ${title}${isDefault ? '' : ` of the tenant ${tenant}`} has ${counted(messages, 'dead letter')}.`,
    );
    const command = clean(`shoalmq dead-letters list ${source}${isDefault ? '' : ` --tenant ${tenant}`}`);
    const remedy = `Read the reasons in the dashboard or with "${command}". Repair the cause and send them again, or delete them.`;
    if (!isFull) return note(has, remedy);
    const effect = isQueue
      ? 'hold up its backlog'
      : 'are dropped, or hold up its backlog if it must keep them';
    return wrong(
      `${has} Their space is nearly or wholly used, and further failed messages ${effect}.`,
      `${remedy} The disk limits their space, and so do limits.deadLetterBytesMax and the tenant's quotas.queuedBytesMax if they are set.`,
    );
  });
}
