import { assert } from '../../common/base/assert.js';
import { backoffMs } from '../../common/base/backoff.js';
import type { Random } from '../../common/base/env.js';
import { ChangeLog } from './change-log.js';
import { REPLICATOR_OPTIONS, type ReplicatorOptions } from './crdt.js';
import { DeltaBuilder } from './delta-builder.js';
import {
  type AckMessage,
  type CrdtMessage,
  crdtMessageBytes,
  type DeltaMessage,
  isCrdtMessage,
  type RepairMessage,
} from './message.js';
import { Neighbour } from './neighbour.js';
import type { Applied, OrMap } from './or-map.js';
import type { Dot } from './origin.js';
import { Reconciliation } from './reconciliation.js';

/** A replicator has at most this many neighbours. A mesh needs about a dozen. */
const NEIGHBOURS_MAX = 256;
const BITS = 31;

export interface Send {
  readonly to: number;
  readonly message: CrdtMessage;
}

/**
 * Keeps one map equal to those of its neighbours. It is a pure state machine: after any call, the driver collects
 * `takeSends`, `takeChanges` and `nextDeadlineMs`, and calls `tick` at that deadline. Times are monotonic milliseconds.
 * Neighbours are identified by the replica id of their map.
 *
 * On the fast path, every update (a local change, or the new part of a received delta) goes into one log. Each eager
 * neighbour is sent the updates after its cursor that it is not known to have, in deltas that it acknowledges. A
 * neighbour that is new, was silent or has fallen too far behind catches up by reconciliation instead. Reconciliation
 * also repairs all other faults, because neighbours compare a digest every `digestMs`.
 *
 * Receiving needs no state about the sender, so messages may be lost, repeated, reordered, malformed, or come from a
 * host that is not a neighbour. A single call adds a bounded number of sends.
 */
export class Replicator {
  readonly map: OrMap;
  /** The number of malformed messages received. */
  malformed = 0;
  /** The number of deltas that were resent. */
  resends = 0;
  private readonly options: ReplicatorOptions;
  private readonly neighbours = new Map<number, Neighbour>();
  private readonly log = new ChangeLog();
  private readonly reconciliation: Reconciliation;
  private sends: Send[] = [];
  private changes = new Set<string>();
  private sequence = 0;
  private usedBits = 0;
  private nowMs = 0;
  private flushDueMs = Number.POSITIVE_INFINITY;
  private flushedMs = Number.NEGATIVE_INFINITY;

  constructor(map: OrMap, random: Random, options: Partial<ReplicatorOptions> = {}) {
    this.map = map;
    this.options = { ...REPLICATOR_OPTIONS, ...options };
    this.reconciliation = new Reconciliation(map, random, this.options, (to, message) => {
      this.sends.push({ to, message });
    });
  }

  /** The number of received root digests that differed from the local one. */
  get repairs(): number {
    return this.reconciliation.repairs;
  }

  /** The number of updates that are buffered for neighbours, for gauges and tests. */
  get newsHeld(): number {
    return this.log.length;
  }

  /** Writes a value without copying it. It returns false if the write would exceed a limit of the map. */
  set(key: string, value: Uint8Array): boolean {
    const applied = this.map.set(key, value);
    if (applied !== undefined) this.publish(applied, 0);
    return applied !== undefined;
  }

  /** Removes a key, and returns false if it had no value. */
  remove(key: string): boolean {
    const applied = this.map.remove(key);
    this.publish(applied, 0);
    return applied.isNews;
  }

  /** Removes one replica's values of a key and keeps the others. It returns false if that replica had none. */
  removeOf(key: string, replica: number): boolean {
    const applied = this.map.removeOf(key, replica);
    this.publish(applied, 0);
    return applied.isNews;
  }

  /** Sets the neighbours, at most 256 distinct ids. New ones are sent the root digest, the first of them at once. */
  setNeighbours(ids: readonly number[]): void {
    assert(ids.length <= NEIGHBOURS_MAX, 'a replicator has at most 256 neighbours');
    const wanted = new Set(ids);
    for (const [id, { bit }] of this.neighbours) {
      if (wanted.has(id)) continue;
      this.neighbours.delete(id);
      this.usedBits &= ~bit;
    }
    for (const id of ids) {
      if (id === this.map.replica || this.neighbours.has(id)) continue;
      this.neighbours.set(id, new Neighbour(id, this.takeBit(), this.log.end, this.nowMs));
    }
    this.keepEager();
    this.trimLog();
  }

  /** Handles a message from the replica `from`. It never throws. */
  receive(from: number, message: CrdtMessage, nowMs: number): void {
    this.nowMs = nowMs;
    if (!isCrdtMessage(message)) {
      this.malformed++;
      return;
    }
    const neighbour = this.neighbours.get(from);
    if (neighbour?.isSilent) {
      neighbour.isSilent = false;
      neighbour.rootDueMs = nowMs;
    }
    switch (message.kind) {
      case 'delta':
        this.receiveDelta(from, message, neighbour);
        break;
      case 'ack':
        if (neighbour !== undefined) this.receiveAck(neighbour, message);
        break;
      case 'root':
        this.reconciliation.respondToRoot(from, message, neighbour, nowMs);
        break;
      case 'buckets':
        this.reconciliation.respondToBuckets(from, message, neighbour, nowMs);
        break;
      case 'dots':
        this.reconciliation.respondToDots(from, message, neighbour, nowMs);
        break;
      case 'repair':
        this.receiveRepair(from, message, neighbour);
        break;
    }
  }

  /** Does what is due at `nowMs`. */
  tick(nowMs: number): void {
    this.nowMs = nowMs;
    let newcomers = 0;
    for (const neighbour of this.neighbours.values()) {
      this.resend(neighbour);
      if (neighbour.rootDueMs > nowMs) continue;
      if (neighbour.isNew) {
        neighbour.isNew = false;
        // Stagger the new neighbours, because after the first repair the others have little to add.
        neighbour.rootDueMs = nowMs + newcomers++ * (this.options.repairMs / 4);
        if (newcomers > 1) continue;
      }
      neighbour.rootDueMs = this.reconciliation.nextRootMs(nowMs);
      neighbour.quietRootDueMs = neighbour.rootDueMs;
      this.sends.push({ to: neighbour.id, message: this.reconciliation.root() });
    }
    if (this.flushDueMs > nowMs) return;
    this.flushDueMs = Number.POSITIVE_INFINITY;
    this.flushedMs = nowMs;
    for (const neighbour of this.neighbours.values()) {
      if (neighbour.isEager) this.pump(neighbour);
      else this.showRootLater(neighbour);
    }
    this.trimLog();
  }

  /** Returns the next time at which `tick` has work. It may be in the past, and is Infinity without neighbours. */
  nextDeadlineMs(): number {
    let deadlineMs = this.flushDueMs;
    for (const { rootDueMs, resendDueMs } of this.neighbours.values()) {
      if (rootDueMs < deadlineMs) deadlineMs = rootDueMs;
      if (resendDueMs < deadlineMs) deadlineMs = resendDueMs;
    }
    return deadlineMs;
  }

  /** Returns and clears the pending messages, in order. */
  takeSends(): Send[] {
    const { sends } = this;
    if (sends.length > 0) this.sends = [];
    return sends;
  }

  /** Returns the distinct keys whose values have changed, locally or remotely, since the last call. */
  takeChanges(): string[] {
    if (this.changes.size === 0) return [];
    const keys = [...this.changes];
    this.changes.clear();
    return keys;
  }

  private takeBit(): number {
    for (let i = 0; i < BITS; i++) {
      const bit = 1 << i;
      if ((this.usedBits & bit) !== 0) continue;
      this.usedBits |= bit;
      return bit;
    }
    return 0;
  }

  private receiveDelta(from: number, message: DeltaMessage, neighbour: Neighbour | undefined): void {
    const applied = this.map.apply(message);
    const isRepeated = !applied.isNews || applied.repeated.length > applied.dots.length;
    this.sends.push({ to: from, message: { kind: 'ack', seq: message.seq + (isRepeated ? 1 : 0) } });
    if (isRepeated) this.makeLazy(neighbour);
    this.publish(applied, markKnown(applied, neighbour));
    if (applied.stale.length > 0) this.reconciliation.respondToRepair(from, applied.stale, []);
  }

  private receiveRepair(from: number, message: RepairMessage, neighbour: Neighbour | undefined): void {
    const applied = this.map.apply(message);
    const bit = markKnown(applied, neighbour);
    if (crdtMessageBytes(message) <= this.options.pushedBytesMax) this.publish(applied, bit);
    else {
      for (const key of applied.keys) this.changes.add(key);
      this.showRoot(neighbour);
    }
    this.reconciliation.respondToRepair(from, applied.stale, message.wanted);
  }

  private receiveAck(neighbour: Neighbour, { seq }: AckMessage): void {
    const { unacked } = neighbour;
    const at = unacked.findIndex(({ message }) => message.seq === seq - (seq % 2));
    if (at < 0) return;
    unacked.splice(at, 1);
    if (unacked.length === 0) neighbour.resendDueMs = Number.POSITIVE_INFINITY;
    if (seq % 2 === 1) this.makeLazy(neighbour);
    if (!neighbour.isBlocked) return;
    this.pump(neighbour);
    this.trimLog();
  }

  /**
   * Returns the other live dots of the keys at which something was dropped. They are sent along with the drop, because
   * their earlier message may be late or lost, and the key would be missing in the meantime.
   */
  private companions(applied: Applied): Dot[] {
    if (applied.dropped.length === 0) return [];
    const keys = new Set<string>();
    for (const { entry } of applied.ended) keys.add(entry.key);
    if (applied.isBlind) {
      for (const { key } of applied.stale) keys.add(key);
      for (const { entry } of applied.repeated) keys.add(entry.key);
    }
    const dots: Dot[] = [];
    for (const key of keys) {
      for (const dot of this.map.dots(key)) if (!applied.dots.includes(dot)) dots.push(dot);
    }
    return dots;
  }

  private makeLazy(neighbour: Neighbour | undefined): void {
    if (neighbour === undefined || !neighbour.isEager) return;
    let eager = 0;
    for (const { isEager } of this.neighbours.values()) if (isEager) eager++;
    if (eager > this.options.eagerMin) neighbour.isEager = false;
  }

  /** Makes lazy neighbours eager until there are `eagerMin` eager ones again. */
  private keepEager(): void {
    let eager = 0;
    for (const { isEager } of this.neighbours.values()) if (isEager) eager++;
    for (const neighbour of this.neighbours.values()) {
      if (eager >= this.options.eagerMin) break;
      if (neighbour.isEager) continue;
      neighbour.isEager = true;
      eager++;
    }
  }

  /** Records a change for `takeChanges`, and appends it to the log for the neighbours. */
  private publish(applied: Applied, sourceBit: number): void {
    if (!applied.isNews) return;
    for (const key of applied.keys) this.changes.add(key);
    if (this.neighbours.size === 0) return;
    this.log.append([...applied.dots, ...this.companions(applied)], applied.dropped, sourceBit);
    if (this.log.length > this.options.newsMax) this.overflow();
    if (this.flushDueMs !== Number.POSITIVE_INFINITY) return;
    const { flushMs } = this.options;
    // A short delay lets the same update arrive from other neighbours, which then need not be sent it.
    const delayMs = this.reconciliation.jitter(flushMs / 4);
    this.flushDueMs = Math.max(this.nowMs + delayMs, this.flushedMs + flushMs);
  }

  /** Drops the older half of the log. Neighbours that lack those updates are repaired by reconciliation. */
  private overflow(): void {
    const position = this.log.end - (this.options.newsMax >>> 1);
    for (const neighbour of this.neighbours.values()) {
      if (neighbour.cursor >= position) continue;
      neighbour.cursor = this.log.end;
      neighbour.isBlocked = false;
      neighbour.rootDueMs = Math.min(neighbour.rootDueMs, this.nowMs + this.options.repairMs);
    }
    this.log.trim(position);
  }

  /** Schedules a root comparison with all other neighbours, for when the pages of a large repair have arrived. */
  private showRoot(source: Neighbour | undefined): void {
    const { repairMs } = this.options;
    for (const neighbour of this.neighbours.values()) {
      if (neighbour === source) continue;
      neighbour.rootDueMs = this.nowMs + repairMs + this.reconciliation.jitter(repairMs);
    }
  }

  /**
   * Schedules a lazy neighbour's root digest for when the update has spread by other paths, or the regular one if
   * sooner.
   */
  private showRootLater(neighbour: Neighbour): void {
    const { lazyMs } = this.options;
    neighbour.cursor = this.log.end;
    neighbour.isBlocked = false;
    const dueMs = this.nowMs + lazyMs + this.reconciliation.jitter(lazyMs);
    neighbour.rootDueMs = Math.min(dueMs, neighbour.quietRootDueMs);
  }

  private resend(neighbour: Neighbour): void {
    if (neighbour.resendDueMs > this.nowMs) return;
    const { resendMs, resendMaxMs, resendsMax } = this.options;
    neighbour.resendDueMs = Number.POSITIVE_INFINITY;
    for (const outgoing of neighbour.unacked) {
      if (outgoing.dueMs > this.nowMs) {
        neighbour.resendDueMs = Math.min(neighbour.resendDueMs, outgoing.dueMs);
        continue;
      }
      if (outgoing.resends >= resendsMax) {
        neighbour.unacked = [];
        neighbour.resendDueMs = Number.POSITIVE_INFINITY;
        neighbour.isBlocked = false;
        neighbour.isSilent = true;
        neighbour.cursor = this.log.end;
        return;
      }
      outgoing.resends++;
      const delayMs = backoffMs(resendMs, resendMaxMs, outgoing.resends);
      outgoing.dueMs = this.nowMs + delayMs * 0.75 + this.reconciliation.jitter(delayMs * 0.5);
      neighbour.resendDueMs = Math.min(neighbour.resendDueMs, outgoing.dueMs);
      this.resends++;
      this.sends.push({ to: neighbour.id, message: outgoing.message });
    }
  }

  /** Sends a neighbour the updates after its cursor, as far as its window allows. */
  private pump(neighbour: Neighbour): void {
    const { log } = this;
    const { windowDeltas, resendMs } = this.options;
    if (neighbour.isSilent) neighbour.cursor = log.end;
    while (neighbour.cursor < log.end && neighbour.unacked.length < windowDeltas) {
      const message = this.nextDelta(neighbour);
      if (message === undefined) break;
      const dueMs = this.nowMs + resendMs + this.reconciliation.jitter(resendMs / 2);
      neighbour.unacked.push({ message, resends: 0, dueMs });
      neighbour.resendDueMs = Math.min(neighbour.resendDueMs, dueMs);
      this.sends.push({ to: neighbour.id, message });
    }
    neighbour.isBlocked = neighbour.cursor < log.end;
  }

  /**
   * Builds a neighbour's next delta and advances its cursor. It returns undefined if the neighbour already has the
   * rest.
   */
  private nextDelta(neighbour: Neighbour): DeltaMessage | undefined {
    const { log } = this;
    const { bulkNewsMin, bulkBytesMax, deltaBytesMax } = this.options;
    const bytesMax = log.end - neighbour.cursor > bulkNewsMin ? bulkBytesMax : deltaBytesMax;
    const builder = new DeltaBuilder(this.map, neighbour.bit, bytesMax);
    while (neighbour.cursor < log.end && builder.add(log.at(neighbour.cursor))) neighbour.cursor++;
    if (builder.isEmpty) return undefined;
    this.sequence += 2;
    return { kind: 'delta', seq: this.sequence, entries: builder.entries, dropped: builder.dropped };
  }

  /** Drops the updates that have been sent to all neighbours. */
  private trimLog(): void {
    if (this.log.length === 0) return;
    let position = this.log.end;
    for (const { cursor } of this.neighbours.values()) position = Math.min(position, cursor);
    this.log.trim(position);
  }
}

/** Marks the received dots as known to their sender, and returns the sender's bit. */
function markKnown(applied: Applied, neighbour: Neighbour | undefined): number {
  if (neighbour === undefined) return 0;
  for (const dot of applied.dots) dot.knownBy |= neighbour.bit;
  for (const dot of applied.repeated) dot.knownBy |= neighbour.bit;
  return neighbour.bit;
}
