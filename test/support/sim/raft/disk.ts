import type { ReplicaId } from '../../../../src/storage/kv/raft/configuration.js';
import type { SeededRandom } from '../random.js';
import type { World } from '../world.js';
import { ReplicaStorage, type Write } from './storage.js';

/** The writes of one turn of a store, which reach the disk atomically. */
interface Transaction {
  readonly writes: readonly Write[];
  readonly durable: () => void;
}

/** The duration of a flush in milliseconds. It is uniformly distributed, except that some flushes hang. */
export interface DiskSettings {
  readonly flushMsMin: number;
  readonly flushMsMax: number;
  readonly hanging: number;
  readonly hangMsMax: number;
}

export const GOOD_DISK: DiskSettings = { flushMsMin: 0.3, flushMsMax: 3, hanging: 0.001, hangMsMax: 50 };

/**
 * A store's disk. A transaction is visible at once, and durable after a flush, which covers everything written before
 * it started. A crash keeps all flushed transactions and a random prefix of the others. A torn transaction fails its
 * checksum, so it counts as not written.
 */
export class Disk {
  settings = GOOD_DISK;
  /** The storage as the running store sees it. */
  seen = new Map<ReplicaId, ReplicaStorage>();
  readonly #durable = new Map<ReplicaId, ReplicaStorage>();
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #becameDurable: (write: Write) => void;
  #pending: Transaction[] = [];
  #isFlushing = false;
  /** Counts crashes, so that a flush of an earlier incarnation is ignored. */
  #incarnation = 0;

  constructor(world: World, random: SeededRandom, becameDurable: (write: Write) => void) {
    this.#world = world;
    this.#random = random;
    this.#becameDurable = becameDurable;
  }

  get pendingCount(): number {
    return this.#pending.length;
  }

  /** Returns the storage that is certain to survive a crash. */
  durable(replica: ReplicaId): ReplicaStorage | undefined {
    return this.#durable.get(replica);
  }

  /** Applies a write to the visible storage. A transaction that contains the write must follow in the same turn. */
  see(write: Write): void {
    change(this.seen, write);
  }

  /** Commits writes that `see` has already applied. */
  commit(writes: readonly Write[], durable: () => void): void {
    this.#pending.push({ writes, durable });
    if (!this.#isFlushing) this.#flush();
  }

  /** Simulates a crash, and returns how many unflushed transactions survived and how many were lost. */
  crash(): { readonly survived: number; readonly lost: number } {
    this.#incarnation += 1;
    this.#isFlushing = false;
    const pending = this.#pending;
    this.#pending = [];
    const survived = this.#random.chance(0.5)
      ? this.#random.pick([0, pending.length])
      : this.#random.below(pending.length + 1);
    for (const transaction of pending.slice(0, survived)) this.#settle(transaction);
    this.seen = new Map([...this.#durable].map(([replica, storage]) => [replica, storage.clone()]));
    return { survived, lost: pending.length - survived };
  }

  #flush(): void {
    const count = this.#pending.length;
    if (count === 0) return;
    const { flushMsMin, flushMsMax, hanging, hangMsMax } = this.settings;
    let takesMs = this.#random.between(flushMsMin, flushMsMax);
    if (this.#random.chance(hanging)) takesMs += this.#random.between(0, hangMsMax);
    const incarnation = this.#incarnation;
    this.#isFlushing = true;
    this.#world.after(takesMs, () => {
      if (incarnation !== this.#incarnation) return;
      this.#isFlushing = false;
      const flushed = this.#pending.splice(0, count);
      for (const transaction of flushed) this.#settle(transaction);
      this.#flush();
      for (const { durable } of flushed) durable();
    });
  }

  #settle({ writes }: Transaction): void {
    for (const write of writes) {
      change(this.#durable, write);
      this.#becameDurable(write);
    }
  }
}

function change(storages: Map<ReplicaId, ReplicaStorage>, write: Write): void {
  if (write.kind === 'create')
    storages.set(write.replica, new ReplicaStorage(write.replica, write.group, write.state));
  else if (write.kind === 'destroy') storages.delete(write.replica);
  else storages.get(write.replica)!.write(write);
}
