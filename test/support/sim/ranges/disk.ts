import { ShoalError } from '../../../../src/common/base/errors.js';
import type {
  EngineSnapshot,
  EntryVisitor,
  KvReader,
  KvWriter,
  SnapshotEngine,
} from '../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../src/storage/kv/engine/memory-engine.js';
import { type DiskSettings, GOOD_DISK } from '../raft/disk.js';
import type { SeededRandom } from '../random.js';
import type { World } from '../world.js';

interface Change {
  readonly key: Uint8Array;
  /** The new value, or undefined to remove the key. */
  readonly value: Uint8Array | undefined;
}

interface Transaction {
  readonly changes: readonly Change[];
  readonly durable: () => void;
  readonly isHeld: boolean;
}

/** On a full disk, a transaction fails within this many changes, or at its commit. */
const FULL_WITHIN_CHANGES = 20;

/**
 * A store's disk, which outlives its processes. A crash keeps a random prefix of the transactions that were not
 * flushed.
 */
export class RangeDisk {
  settings: DiskSettings = GOOD_DISK;
  /** The probability that a transaction fails because the disk is full. */
  full = 0;
  /** The services that the store has seen with data in them. */
  readonly bootstrapped = new Set<number>();
  readonly world: World;
  readonly random: SeededRandom;
  #engine: DiskEngine | undefined;
  readonly #durable = new MemoryEngine();

  constructor(world: World, random: SeededRandom) {
    this.world = world;
    this.random = random;
  }

  /** Opens the disk for a new process. `run` executes the disk's callbacks in that process. */
  open(run: (tell: () => void) => void): SnapshotEngine {
    this.#engine = new DiskEngine(this, this.#durable, run);
    return this.#engine;
  }

  /** Returns a new disk with everything that is durable now. */
  copy(): RangeDisk {
    const copy = new RangeDisk(this.world, this.random.fork(`copy ${this.world.nowMs}`));
    copyInto(copy.#durable, this.#durable);
    for (const service of this.bootstrapped) copy.bootstrapped.add(service);
    return copy;
  }

  crash(): void {
    this.#engine?.crash();
    this.#engine = undefined;
  }
}

export function copyInto(target: MemoryEngine, source: KvReader): MemoryEngine {
  const all: [Uint8Array, Uint8Array][] = [];
  source.scan(Uint8Array.of(0), Uint8Array.of(255), (key, value) => all.push([key, value]) > 0);
  target.write(
    writer => {
      for (const [key, value] of all) writer.put(key, value);
    },
    () => undefined,
  );
  return target;
}

class DiskEngine implements SnapshotEngine {
  readonly #disk: RangeDisk;
  readonly #durable: MemoryEngine;
  readonly #current = new MemoryEngine();
  readonly #run: (tell: () => void) => void;
  #pending: Transaction[] = [];
  #isFlushing = false;
  #isDead = false;

  constructor(disk: RangeDisk, durable: MemoryEngine, run: (tell: () => void) => void) {
    this.#disk = disk;
    this.#durable = durable;
    this.#run = run;
    copyInto(this.#current, durable);
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#current.get(key);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse?: boolean): void {
    this.#current.scan(start, end, visit, reverse);
  }

  snapshot(): EngineSnapshot {
    return this.#current.snapshot();
  }

  /** A full disk comes as a surprise here, as with a quota. */
  freeBytes(): number {
    return 2 ** 40;
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    const changes: Change[] = [];
    this.#current.write(this.#bounded(work, changes), () => undefined);
    this.#pending.push({ changes, durable, isHeld: false });
    if (!this.#isFlushing) this.#flush();
  }

  /**
   * Held changes wait for the next write's flush. A crash may still keep them, or only those that were held earlier.
   */
  writeUnflushed(work: (writer: KvWriter) => void): void {
    const changes: Change[] = [];
    this.#current.writeUnflushed(this.#bounded(work, changes));
    this.#pending.push({ changes, durable: () => undefined, isHeld: true });
  }

  /** Wraps a transaction so that it may run out of space at any change, or at the commit. */
  #bounded(work: (writer: KvWriter) => void, changes: Change[]): (writer: KvWriter) => void {
    const { random, full } = this.#disk;
    let room = random.chance(full) ? random.below(FULL_WITHIN_CHANGES) : Number.POSITIVE_INFINITY;
    const change = () => {
      if (room-- <= 0) throw new ShoalError('SHOAL_STORAGE_FULL', 'the simulated disk is full');
    };
    return writer => {
      work({
        get: key => writer.get(key),
        scan: (start, end, visit, reverse) => writer.scan(start, end, visit, reverse),
        put: (key, value) => {
          change();
          changes.push({ key: Uint8Array.from(key), value: Uint8Array.from(value) });
          writer.put(key, value);
        },
        remove: key => {
          change();
          changes.push({ key: Uint8Array.from(key), value: undefined });
          writer.remove(key);
        },
      });
      if (room < FULL_WITHIN_CHANGES)
        throw new ShoalError('SHOAL_STORAGE_FULL', 'the simulated disk is full');
    };
  }

  #flush(): void {
    const count = 1 + this.#pending.findLastIndex(({ isHeld }) => !isHeld);
    if (count === 0) return;
    const { flushMsMin, flushMsMax, hanging, hangMsMax } = this.#disk.settings;
    const { random, world } = this.#disk;
    let takesMs = random.between(flushMsMin, flushMsMax);
    if (random.chance(hanging)) takesMs += random.between(0, hangMsMax);
    this.#isFlushing = true;
    world.after(takesMs, () => {
      if (this.#isDead) return;
      this.#isFlushing = false;
      const flushed = this.#pending.splice(0, count);
      for (const transaction of flushed) this.#settle(transaction);
      this.#run(() => {
        for (const { durable } of flushed) durable();
      });
      this.#flush();
    });
  }

  #settle({ changes }: Transaction): void {
    this.#durable.write(
      writer => {
        for (const { key, value } of changes) {
          if (value === undefined) writer.remove(key);
          else writer.put(key, value);
        }
      },
      () => undefined,
    );
  }

  crash(): void {
    this.#isDead = true;
    const { random } = this.#disk;
    const all = this.#pending.length;
    const survived = random.chance(0.5) ? random.pick([0, all]) : random.below(all + 1);
    for (const transaction of this.#pending.slice(0, survived)) this.#settle(transaction);
    this.#pending = [];
  }

  close(): void {
    this.#isDead = true;
  }
}
