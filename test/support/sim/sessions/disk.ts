import { ShoalError } from '../../../../src/common/base/errors.js';
import type {
  EngineSnapshot,
  EntryVisitor,
  KvWriter,
  SnapshotEngine,
} from '../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../src/storage/kv/engine/memory-engine.js';
import type { SeededRandom } from '../random.js';
import { copyInto } from '../ranges/disk.js';

/** Thrown to kill the simulated process in the middle of its work. */
export class Killed extends Error {}

/**
 * A store's disk, which outlives its processes. Writes block the thread, as they do with LMDB, so a process dies either
 * before a transaction, or after it but before anybody is notified. Changes that were never flushed are lost.
 */
export class NodeDisk implements SnapshotEngine {
  /** The probability that the process dies at each of its next writes. */
  deadliness = 0;
  /** The probability that a commit fails because the disk is full. */
  fullness = 0;
  /** The services that are known to be bootstrapped, as in store/relay/bootstrap-marker.ts. */
  readonly bootstrapped = new Set<number>();
  readonly #engine = new MemoryEngine();
  readonly #random: SeededRandom;
  /** The values that the unflushed changes have replaced. */
  #undo: [key: Uint8Array, value: Uint8Array | undefined][] = [];

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#engine.get(key);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse?: boolean): void {
    this.#engine.scan(start, end, visit, reverse);
  }

  snapshot(): EngineSnapshot {
    return this.#engine.snapshot();
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    const dies = this.#random.chance(this.deadliness);
    if (dies && this.#random.chance(0.5)) throw new Killed();
    const commit = (writer: KvWriter) => {
      work(writer);
      if (this.fullness > 0 && this.#random.chance(this.fullness))
        throw new ShoalError('SHOAL_STORAGE_FULL', 'the simulated disk is full');
    };
    this.#engine.write(commit, () => {
      this.#undo = [];
      if (dies) throw new Killed();
      durable();
    });
  }

  writeUnflushed(work: (writer: KvWriter) => void): void {
    this.#engine.writeUnflushed(writer =>
      work({
        get: key => writer.get(key),
        scan: (start, end, visit, reverse) => writer.scan(start, end, visit, reverse),
        put: (key, value) => writer.put(this.#remember(key), value),
        remove: key => writer.remove(this.#remember(key)),
      }),
    );
  }

  #remember(key: Uint8Array): Uint8Array {
    this.#undo.push([Uint8Array.from(key), this.#engine.get(key)]);
    return key;
  }

  /** Discards the unflushed changes after the process has died. */
  crash(): void {
    // A real node frees its reserve to start on a full disk.
    this.deadliness = this.fullness = 0;
    this.#engine.writeUnflushed(writer => {
      for (const [key, value] of this.#undo.splice(0).reverse()) {
        if (value === undefined) writer.remove(key);
        else writer.put(key, value);
      }
    });
  }

  /** Returns a copy, as if the unflushed changes had just been flushed. */
  copy(): NodeDisk {
    const copy = new NodeDisk(this.#random.fork('copy'));
    copyInto(copy.#engine, this);
    for (const service of this.bootstrapped) copy.bootstrapped.add(service);
    return copy;
  }

  close(): void {}
}
