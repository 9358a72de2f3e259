import { jsonObjectOf } from '../../common/base/json.js';
import { BRIDGE_ID_PREFIX } from '../../common/contract/bridges.js';

const CROSSED_MAX = 200;
const DELETED_MAX = 10_000;
/** Each list of topics in the payload is cut off at this many characters. */
const LIST_LENGTH_MAX = 16 * 1024;

export function recordTopicOf(bridgeName: string): string {
  return `${BRIDGE_ID_PREFIX}${bridgeName}/retained`;
}

/**
 * The facts about its retained messages that a bridge keeps across restarts. It is the JSON payload of a retained message in
 * the bridge's tenant, so it is on disk, is replicated, and is there for the node that takes the bridge over.
 */
export class SyncRecord {
  /** The other broker has every retained message that was published here until this cluster time. */
  syncedAtMs: number;
  /** The hash of the url and the client id of the last connection, or null before the first. */
  address: number | null = null;
  /** The hash of the topics whose older retained messages that broker has too, or null if it may lack some. */
  topics: number | null = null;
  /** True once two addresses have turned out to be separate brokers. */
  hasSeparateBrokers = false;
  /** The topics that were deleted here after `syncedAtMs`, with the cluster time of the deletion. */
  readonly deleted = new Map<string, number>();
  /** The last values of two-way topics that have crossed after `syncedAtMs`, and so are no changes. */
  readonly crossed = new Map<string, { readonly value: number; readonly atMs: number }>();

  constructor(startedAtMs: number) {
    this.syncedAtMs = startedAtMs;
  }

  noteDeleted(topic: string, atMs: number): void {
    if (this.deleted.size < DELETED_MAX) this.deleted.set(topic, atMs);
  }

  /** An undefined value means that the other broker's value is unknown. */
  noteCrossed(topic: string, value: number | undefined, atMs: number): void {
    const { crossed } = this;
    crossed.delete(topic);
    if (value !== undefined) crossed.set(topic, { value, atMs });
    if (crossed.size > CROSSED_MAX) crossed.delete(crossed.keys().next().value!);
  }

  advance(syncedAtMs: number): void {
    if (syncedAtMs <= this.syncedAtMs) return;
    this.syncedAtMs = syncedAtMs;
    for (const [topic, atMs] of this.deleted) if (atMs <= syncedAtMs) this.deleted.delete(topic);
    for (const [topic, { atMs }] of this.crossed) if (atMs <= syncedAtMs) this.crossed.delete(topic);
  }

  encode(): string {
    const { syncedAtMs, address, topics, hasSeparateBrokers } = this;
    const deleted = shortened(this.deleted);
    const crossed = shortened([...this.crossed].reverse().map(([topic, { value }]) => [topic, value]));
    return JSON.stringify({ syncedAtMs, address, topics, hasSeparateBrokers, deleted, crossed });
  }

  /** Any client of the tenant may have written the payload, so a field that is missing or wrong keeps its value. */
  decode(payload: string): void {
    const startedAtMs = this.syncedAtMs;
    const { syncedAtMs, address, topics, hasSeparateBrokers, deleted, crossed } = jsonObjectOf(payload) ?? {};
    if (typeof syncedAtMs === 'number') this.syncedAtMs = Math.min(syncedAtMs, startedAtMs);
    if (typeof address === 'number') this.address = address;
    if (typeof topics === 'number') this.topics = topics;
    this.hasSeparateBrokers = hasSeparateBrokers === true;
    for (const [topic, atMs] of pairsOf(deleted))
      if (!this.deleted.has(topic)) this.noteDeleted(topic, Math.min(atMs, startedAtMs));
    for (const [topic, value] of pairsOf(crossed))
      if (!this.crossed.has(topic)) this.noteCrossed(topic, value, startedAtMs);
  }
}

type Pair = readonly [topic: string, number: number];

function shortened(pairs: Iterable<Pair>): Pair[] {
  const kept: Pair[] = [];
  let length = 0;
  for (const pair of pairs) {
    length += pair[0].length + 20;
    if (length > LIST_LENGTH_MAX) break;
    kept.push(pair);
  }
  return kept;
}

function pairsOf(list: unknown): Pair[] {
  if (!Array.isArray(list)) return [];
  return list.filter(
    pair => Array.isArray(pair) && typeof pair[0] === 'string' && typeof pair[1] === 'number',
  );
}
