import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { EntryVisitor } from '../engine/engine.js';
import { copyOf, ordered53 } from '../keys.js';

/** Access to the underlying records, whose keys are short enough for LMDB. */
export interface PhysicalRecords {
  physicalGet(key: Uint8Array): Uint8Array | undefined;
  physicalPut(key: Uint8Array, value: Uint8Array): void;
  physicalRemove(key: Uint8Array): void;
  physicalScan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse: boolean): void;
}

/**
 * Stores keys that exceed LMDB's limit in a trie of chunks, in the correct order among all other keys. For a key longer
 * than `CHUNK_BYTES`, its first `CHUNK_BYTES` followed by 0x00 name a directory record, which holds a number. The rest
 * of the key is stored in the same way under `0x01 number`. Only directories have keys of exactly `CHUNK_BYTES + 1`
 * bytes, so the length identifies them. A directory sorts after the key that equals its chunk and before all greater
 * keys, which is where its keys belong.
 *
 * Directory numbers come from a counter in the record `0x00 i`. A directory is deleted with its last key.
 */
export class LongKeys {
  /** A chunk and its 8-byte prefix stay below LMDB's key limit of 1,978 bytes, and several fit in one page. */
  static readonly CHUNK_BYTES = 1024;

  private readonly records: PhysicalRecords;
  private lastNumber = -1;

  constructor(records: PhysicalRecords) {
    this.records = records;
  }

  /** Returns the physical key of `key`, or undefined if a directory on its path is missing. */
  find(key: Uint8Array): Uint8Array | undefined {
    let prefix: Uint8Array = ROOT;
    let at = 0;
    while (key.length - at > CHUNK) {
      const number = this.numberAt(directoryKey(prefix, key, at));
      if (number === undefined) return undefined;
      prefix = prefixOf(number);
      at += CHUNK;
    }
    return join(prefix, key, at, key.length);
  }

  /** Returns the physical key of `key`, and creates the directories on its path. */
  make(key: Uint8Array): Uint8Array {
    let prefix: Uint8Array = ROOT;
    let at = 0;
    while (key.length - at > CHUNK) {
      const directory = directoryKey(prefix, key, at);
      let number = this.numberAt(directory);
      if (number === undefined) {
        number = this.nextNumber();
        this.records.physicalPut(directory, new ByteWriter(8).u53(number).view());
      }
      prefix = prefixOf(number);
      at += CHUNK;
    }
    return join(prefix, key, at, key.length);
  }

  /** Removes `key` and the directories that it leaves empty. */
  remove(key: Uint8Array): void {
    const directories: Uint8Array[] = [];
    const prefixes: Uint8Array[] = [];
    let prefix: Uint8Array = ROOT;
    let at = 0;
    while (key.length - at > CHUNK) {
      const directory = directoryKey(prefix, key, at);
      const number = this.numberAt(directory);
      if (number === undefined) return;
      directories.push(directory);
      prefix = prefixOf(number);
      prefixes.push(prefix);
      at += CHUNK;
    }
    this.records.physicalRemove(join(prefix, key, at, key.length));
    for (let i = directories.length - 1; i >= 0 && this.isEmpty(prefixes[i]!); i--)
      this.records.physicalRemove(directories[i]!);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse: boolean): void {
    this.scanUnder(ROOT, NO_BYTES, start, end, visit, reverse);
  }

  /**
   * Visits the keys in [start, end) that begin with `logical` and are stored under `prefix`. `start` and `end` are full
   * keys, and limit this scan only if they begin with `logical`. It returns false if `visit` has stopped the scan.
   */
  private scanUnder(
    prefix: Uint8Array,
    logical: Uint8Array,
    start: Uint8Array,
    end: Uint8Array,
    visit: EntryVisitor,
    reverse: boolean,
  ): boolean {
    const from = beginsWith(start, logical)
      ? chunkBound(prefix, start, logical.length, 0)
      : prefix.length === 0
        ? start
        : prefix;
    const to = beginsWith(end, logical)
      ? chunkBound(prefix, end, logical.length, 1)
      : prefix.length === 0
        ? end
        : prefixOf(numberOf(prefix) + 1);
    let more = true;
    const directoryBytes = prefix.length + CHUNK + 1;
    this.records.physicalScan(
      from,
      to,
      (key, value) => {
        if (key.length === directoryBytes) {
          const below = concat(logical, key.subarray(prefix.length, key.length - 1));
          const number = new ByteReader(copyOf(value)).u53();
          more = this.scanUnder(prefixOf(number), below, start, end, visit, reverse);
        } else more = visit(logical.length === 0 ? key : concat(logical, key.subarray(prefix.length)), value);
        return more;
      },
      reverse,
    );
    return more;
  }

  /** Drops the cached counter after a failed transaction, so that it is read again. */
  forget(): void {
    this.lastNumber = -1;
  }

  private isEmpty(prefix: Uint8Array): boolean {
    let empty = true;
    const visit = () => {
      empty = false;
      return false;
    };
    this.records.physicalScan(prefix, prefixOf(numberOf(prefix) + 1), visit, false);
    return empty;
  }

  private numberAt(directory: Uint8Array): number | undefined {
    const stored = this.records.physicalGet(directory);
    return stored === undefined ? undefined : new ByteReader(copyOf(stored)).u53();
  }

  private nextNumber(): number {
    if (this.lastNumber < 0) this.lastNumber = this.numberAt(KEY_NUMBER) ?? 0;
    this.lastNumber++;
    this.records.physicalPut(KEY_NUMBER, new ByteWriter(8).u53(this.lastNumber).view());
    return this.lastNumber;
  }
}

const CHUNK = LongKeys.CHUNK_BYTES;
const KEY_NUMBER = Uint8Array.of(0, 0x69);
/** The root of the trie has an empty prefix. */
const ROOT = NO_BYTES;
const PREFIX_BYTE = 1;

function prefixOf(number: number): Uint8Array {
  return ordered53(new ByteWriter(8).u8(PREFIX_BYTE), number).view();
}

function numberOf(prefix: Uint8Array): number {
  let number = 0;
  for (let i = 1; i < prefix.length; i++) number = number * 256 + prefix[i]!;
  return number;
}

function directoryKey(prefix: Uint8Array, key: Uint8Array, at: number): Uint8Array {
  return new ByteWriter(prefix.length + CHUNK + 1)
    .raw(prefix)
    .raw(key, at, at + CHUNK)
    .u8(0)
    .view();
}

/**
 * Returns the physical scan bound for `key` under `prefix`. A bound inside a directory includes the whole directory.
 */
function chunkBound(prefix: Uint8Array, key: Uint8Array, at: number, past: number): Uint8Array {
  if (key.length - at <= CHUNK) return join(prefix, key, at, key.length);
  return new ByteWriter(prefix.length + CHUNK + 1)
    .raw(prefix)
    .raw(key, at, at + CHUNK)
    .u8(past)
    .view();
}

function join(prefix: Uint8Array, key: Uint8Array, start: number, end: number): Uint8Array {
  if (prefix.length === 0 && start === 0 && end === key.length) return key;
  return concat(prefix, key.subarray(start, end));
}

function concat(a: Uint8Array, b: Uint8Array): Uint8Array {
  const out = new Uint8Array(a.length + b.length);
  out.set(a);
  out.set(b, a.length);
  return out;
}

function beginsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  if (key.length < prefix.length) return false;
  for (let i = 0; i < prefix.length; i++) if (key[i] !== prefix[i]) return false;
  return true;
}
