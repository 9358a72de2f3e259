import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { Env } from '../../common/base/env.js';
import { hashKeys } from '../../common/topic/hash.js';
import { InboxCoprocessor } from '../../storage/inbox/inbox.js';
import { QueueJournal } from '../../storage/inbox/state/journal.js';
import { Sessions } from '../../storage/inbox/state/sessions.js';
import type { SnapshotEngine } from '../../storage/kv/engine/engine.js';
import { SERVICE } from '../../storage/kv/keys.js';
import type { Coprocessor } from '../../storage/kv/kv.js';
import { MapCoprocessor } from '../../storage/kv/map/map.js';
import { RangeLog } from '../../storage/kv/replicated/log.js';
import { RaftStore } from '../../storage/kv/replicated/raft-store.js';
import { Turn } from '../../storage/kv/replicated/turn.js';
import { RetainCoprocessor } from '../../storage/retain/retain.js';
import { heldRanges } from '../../storage/store/transfer/held-ranges.js';

interface StoredLog {
  readonly engine: SnapshotEngine;
  readonly log: RangeLog;
}

const ignore = (): void => undefined;

const ENV: Env = {
  clock: { wallMs: () => Date.now(), monotonicMs: () => performance.now() },
  random: { u32: () => randomBytes(4).readUInt32LE(0) },
  log: { debug: ignore, info: ignore, warn: ignore, error: ignore },
};

/**
 * Applies the entries that the logs of stopped stores have beyond their states. A cluster applies entries without a flush
 * (kv/replicated/turn-batch.ts), so after a power cut, acknowledged messages may be only in the logs. The engines must be
 * read-only, so that the changes stay in memory.
 *
 * For each range, only the most complete log is applied: the one whose replica would win an election. If the stores are a
 * majority, it has all committed entries. Its other entries are harmless, because that replica could have committed them.
 */
export function applyLogTails(engines: readonly SnapshotEngine[]): void {
  const stores = new Map<SnapshotEngine, RaftStore>();
  const done = new Set<number>();
  // An applied split creates a range, of which another store may have a longer log.
  for (;;) {
    const next = mostCompleteLogs(engines).find(
      ({ log }) => log.applied < log.lastIndex && !done.has(log.rangeId),
    );
    if (next === undefined) return;
    const { engine, log } = next;
    if (!stores.has(engine)) stores.set(engine, openStore(engine));
    applyTail(stores.get(engine)!, log.rangeId);
    done.add(log.rangeId);
  }
}

/** Returns one log for each range, from the replicas that have a state to apply it to. */
function mostCompleteLogs(engines: readonly SnapshotEngine[]): StoredLog[] {
  const best = new Map<number, StoredLog>();
  for (const engine of engines)
    for (const { id } of Object.values(SERVICE).flatMap(service => heldRanges(engine, service))) {
      const log = RangeLog.open(id, engine);
      const other = best.get(id)?.log;
      if (log !== undefined && (other === undefined || compareLogs(log, other) > 0))
        best.set(id, { engine, log });
    }
  return [...best.values()];
}

function compareLogs(one: RangeLog, other: RangeLog): number {
  const lastTerm = (log: RangeLog): number => log.term(log.lastIndex)!;
  return lastTerm(one) - lastTerm(other) || one.lastIndex - other.lastIndex || one.applied - other.applied;
}

/** Opens the replicas of an engine. They get no ticks and no turns, so they neither vote nor send anything. */
function openStore(engine: SnapshotEngine): RaftStore {
  const journal = new QueueJournal();
  const sessions = new Sessions(journal, hashKeys(0));
  const coprocessors = (service: number, range: number): Coprocessor => {
    if (service === SERVICE.SESSIONS) return new InboxCoprocessor(range, sessions);
    return service === SERVICE.RETAINED ? new RetainCoprocessor(range, ENV.clock) : new MapCoprocessor(range);
  };
  return new RaftStore({
    engine,
    env: ENV,
    send: ignore,
    sink: { outcome: ignore, readable: ignore, readRefused: ignore, changed: ignore },
    journal,
    cache: sessions.loader,
    shared: journal.bodies,
    coprocessors,
  });
}

function applyTail(store: RaftStore, range: number): void {
  const replica = store.replica(range)!;
  const { log } = replica;
  const turn = new Turn();
  store.engine.writeUnflushed(writer => {
    turn.begin(writer);
    replica.catchUp(log.lastIndex, turn);
    if (!replica.isDestroyed) {
      log.setApplied(replica.appliedIndex);
      replica.state!.finish(turn);
      log.finish(writer);
    }
    turn.end();
    store.parts.journal?.finish(writer);
    store.parts.shared?.finish(writer);
  });
}
