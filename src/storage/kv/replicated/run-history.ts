import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Clock } from '../../../common/base/env.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { copyOf, recordKey } from '../keys.js';
import { readVersion } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';

/** Maps the id of each run to its highest checkpoint. */
type Runs = Map<number, number>;

/** A store keeps this many of its own runs on disk, and this many runs of each peer in memory. */
const OWN_RUNS_MAX = 16;
const PEER_RUNS_MAX = 3;

const KEY = recordKey(new ByteWriter(16), RECORD.RUNS, 0).copy();

/**
 * Detects that a store's data was put back to an older copy, such as the snapshot of a virtual machine. The copy itself
 * cannot show that, so the store's peers remember how far it had come.
 *
 * A run lasts from the opening of a store to its end, and its id is its start time. A checkpoint is a counter of the
 * run that is raised within a transaction, at most once in `intervalMs`. A store reports its last durable checkpoint to
 * its peers, and they report back what they have heard of it. A checkpoint that is not on the disk proves a restore.
 *
 * Peers keep this knowledge only in memory, so a cluster that is stopped, restored and started as a whole starts as
 * usual. A restore therefore goes unnoticed if all peers that heard a lost checkpoint have ended since or are
 * unreachable, or if no lost transaction had a checkpoint.
 */
export class RunHistory {
  readonly run: number;
  /** The ranges whose local replicas have not caught up since a restore. They are stored with the runs. */
  readonly restoredRanges = new Set<number>();
  /** True if the store has ever been restored. It may then lack replicas that have voted and acknowledged entries. */
  wasRestored = false;
  /** True if the record must be written even if the store has nothing else to write. */
  isDue = false;
  private readonly clock: Clock;
  private readonly intervalMs: number;
  private readonly own: Runs = new Map();
  private readonly heard = new Map<number, Runs>();
  private durableCheckpoint = 0;
  /** The checkpoint in the open transaction, or 0 if there is none. */
  private writtenCheckpoint = 0;
  private writtenMs = Number.NEGATIVE_INFINITY;
  private readonly body = new VarintWriter(64);

  constructor(reader: KvReader, clock: Clock, intervalMs: number) {
    this.clock = clock;
    this.intervalMs = intervalMs;
    const stored = reader.get(KEY);
    if (stored !== undefined) {
      const record = new ByteReader(copyOf(stored));
      readVersion(record);
      for (let left = record.u16(); left > 0; left--) this.own.set(record.u53(), record.u53());
      for (let left = record.u32(); left > 0; left--) this.restoredRanges.add(record.u53());
      this.wasRestored = record.remaining > 0 && record.u8() === 1;
    }
    this.run = Math.max(Math.floor(clock.wallMs()), Math.max(0, ...this.own.keys()) + 1);
  }

  setRestored(range: number, isRestored: boolean): void {
    if (isRestored === this.restoredRanges.has(range)) return;
    if (isRestored) this.restoredRanges.add(range);
    else this.restoredRanges.delete(range);
    this.isDue = true;
  }

  // -- The disk ------------------------------------------------------------------------------------------------

  /** Adds a checkpoint to the store's transaction if one is due. A store without peers needs none. */
  write(writer: KvWriter, hasPeers: boolean): void {
    if (!this.isDue && !(hasPeers && this.clock.monotonicMs() - this.writtenMs >= this.intervalMs)) return;
    const { own, run, restoredRanges } = this;
    this.isDue = false;
    this.writtenMs = this.clock.monotonicMs();
    this.writtenCheckpoint = (own.get(run) ?? 0) + 1;
    own.set(run, this.writtenCheckpoint);
    while (own.size > OWN_RUNS_MAX) own.delete(Math.min(...own.keys()));
    const record = new ByteWriter(512).u8(RECORDS_VERSION).u16(own.size);
    for (const [id, checkpoint] of own) record.u53(id).u53(checkpoint);
    record.u32(restoredRanges.size);
    for (const range of restoredRanges) record.u53(range);
    writer.put(KEY, record.u8(this.wasRestored ? 1 : 0).view());
  }

  /** Reports that all transactions so far are durable. It returns true if they include the run's first checkpoint. */
  durable(): boolean {
    if (this.writtenCheckpoint === 0) return false;
    const isFirst = this.durableCheckpoint === 0;
    this.durableCheckpoint = this.writtenCheckpoint;
    this.writtenCheckpoint = 0;
    return isFirst;
  }

  /** Reports that the open transaction was rolled back. The next one writes the record again. */
  failed(): void {
    this.writtenCheckpoint = 0;
    this.writtenMs = Number.NEGATIVE_INFINITY;
  }

  // -- Peers ---------------------------------------------------------------------------------------------------

  /**
   * Returns the body of a RUNS item: this store's run and checkpoint, followed by the runs and checkpoints that it has
   * heard of `store`. The bytes are valid until the next call.
   */
  reportTo(store: number): Uint8Array {
    const body = this.body.reset().number(this.run).number(this.durableCheckpoint);
    for (const [run, checkpoint] of this.heard.get(store) ?? []) body.number(run).number(checkpoint);
    return body.view();
  }

  /** Handles the body of a RUNS item. It returns true, once for each loss, if this store's data is an older copy. */
  receive(store: number, bytes: Uint8Array): boolean {
    const reader = new VarintReader(bytes);
    const pairs: [run: number, checkpoint: number][] = [];
    while (reader.remaining > 0 && pairs.length <= PEER_RUNS_MAX)
      pairs.push([reader.number(), reader.number()]);
    const [theirs, ...ours] = pairs;
    if (!reader.isDone || theirs === undefined) return false;
    this.remember(store, ...theirs);
    const lost = ours.filter(([run, checkpoint]) => this.isLost(run, checkpoint));
    // Peers keep reporting these checkpoints. They are stored as known, together with the restored ranges.
    for (const [run, checkpoint] of lost) this.own.set(run, checkpoint);
    if (lost.length > 0) this.isDue = this.wasRestored = true;
    return lost.length > 0;
  }

  private remember(store: number, run: number, checkpoint: number): void {
    let runs = this.heard.get(store);
    if (checkpoint <= (runs?.get(run) ?? 0)) return;
    if (runs === undefined) this.heard.set(store, (runs = new Map()));
    runs.set(run, checkpoint);
    if (runs.size > PEER_RUNS_MAX) runs.delete(runs.keys().next().value!);
  }

  private isLost(run: number, checkpoint: number): boolean {
    const { own } = this;
    if (checkpoint <= (own.get(run) ?? 0)) return false;
    // A full history has dropped its oldest runs.
    return own.size < OWN_RUNS_MAX || run >= Math.min(...own.keys());
  }

  /** Forgets the stores that no longer share a range with this one. */
  retain(peers: ReadonlySet<number>): void {
    for (const store of this.heard.keys()) if (!peers.has(store)) this.heard.delete(store);
  }
}
