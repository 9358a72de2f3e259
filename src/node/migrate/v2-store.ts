import {
  closeSync,
  existsSync,
  fsyncSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { ByteReader } from '../../base/bytes.js';
import type { Random } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import type { Closable } from '../../base/scope.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { LmdbEngine } from '../../kv/io/lmdb-engine.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordSpan, SERVICE } from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import { readDescriptor } from '../../kv/replicated/descriptor.js';
import { randomU53 } from '../../kv/replicated/identity.js';
import { RECORD } from '../../kv/replicated/records.js';
import { type StateLayout, StoredState } from '../../store/transfer/reader.js';

/** Of the data directory, in storage versions 1 and 2: what the node had for itself, and its part of the map. */
export const FORMER = 'apply-0';
/** Who received what: made from the other, and of no use now. */
const FORMER_ROUTES = 'match-0';
/** Says which store is still to be taken over, and under which number. Goes when that is done. */
const MARKER = 'to-take-over';

/** Storage versions 1 and 2. */
export const FORMER_LAYOUT: StateLayout = {
  sessions: 0x69,
  retained: 0x72,
  readSession: record => {
    const flags = record.u8();
    const [instance, expirySeconds, willDelaySeconds] = [record.u53(), record.u32(), record.u32()];
    const [detachedAtMs, willDueMs] = [record.u53(), record.u53()];
    const incarnation = { instance, expirySeconds, willDelaySeconds, detachedAtMs, willDueMs };
    const numbers = { nextSeq: record.u53(), sentSeq: record.u53() };
    return {
      ...incarnation,
      ...numbers,
      isAttached: (flags & ATTACHED) !== 0,
      hasWill: (flags & HAS_WILL) !== 0,
    };
  },
};
const ATTACHED = 1;
const HAS_WILL = 2;

/**
 * Gets a data directory of storage version 1 or 2 ready: what the node knows of the cluster's map is copied into `ranges`;
 * the rest is taken over once the cluster's ranges are there. The former directories stay as they are until the operator
 * removes them. A crash at any point leaves what the next start goes on with. Throws SHOAL_STORAGE_CORRUPT where a part of
 * them is gone.
 */
export function prepareRanges(dataDir: string, ranges: string, random: Random): void {
  const path = join(dataDir, ranges);
  if (existsSync(path)) return;
  if (!existsSync(join(dataDir, FORMER, 'data.mdb'))) {
    if (!existsSync(join(dataDir, FORMER_ROUTES))) return;
    const message = `${join(dataDir, FORMER)} is missing, while ${FORMER_ROUTES} of the same release is there`;
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', message);
  }
  writeDurably(dataDir, MARKER, `${randomU53(random) || 1}\n`);
  const made = `${path}.new`;
  rmSync(made, { recursive: true, force: true });
  const former = openFormer(dataDir);
  const engine = new LmdbEngine({ path: made, durability: 'flush' });
  engine.write(
    writer => copyMap(former, writer),
    () => undefined,
  );
  void engine.close();
  void former.close();
  renameSync(made, path);
  syncDirectory(dataDir);
}

function openFormer(dataDir: string): LmdbEngine {
  return new LmdbEngine({ path: join(dataDir, FORMER), durability: 'flush', isFormer: true });
}

/** Who the store is, and its replicas of the map: books, entries, and what is kept of each range as a whole. */
function copyMap(from: KvReader, to: KvWriter): void {
  const ranges = new Set([0]);
  const descriptors = recordSpan(RECORD.DESCRIPTOR);
  from.scan(descriptors.start, descriptors.end, (key, value) => {
    const descriptor = readDescriptor(new ByteReader(copyOf(value)));
    if (descriptor.service === SERVICE.MAP) ranges.add(readOrdered53(key, RECORD_RANGE_AT));
    return true;
  });
  const copy = (start: Uint8Array, end: Uint8Array, isWanted = (_: Uint8Array) => true) => {
    const found: { key: Uint8Array; value: Uint8Array }[] = [];
    from.scan(start, end, (key, value) => {
      if (isWanted(key)) found.push({ key: copyOf(key), value: copyOf(value) });
      return true;
    });
    for (const { key, value } of found) to.put(key, value);
  };
  for (const kind of Object.values(RECORD)) {
    const { start, end } = recordSpan(kind);
    copy(start, end, key => ranges.has(readOrdered53(key, RECORD_RANGE_AT)));
  }
  const map = wholeService(SERVICE.MAP);
  copy(map.start, map.end);
  // What ranges of the map have as a whole lies under `L m`.
  const [local] = descriptors.start;
  copy(Uint8Array.of(local!, SERVICE.MAP), Uint8Array.of(local!, SERVICE.MAP + 1));
}

function writeDurably(directory: string, name: string, text: string): void {
  const path = join(directory, name);
  writeFileSync(`${path}.new`, text, { flush: true });
  renameSync(`${path}.new`, path);
  syncDirectory(directory);
}

function syncDirectory(path: string): void {
  const directory = openSync(path, 'r');
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
}

/** What a node had stored by itself in storage versions 1 and 2. */
export class V2Store implements Closable {
  /** Names it to the cluster. */
  readonly source: number;
  readonly state: StoredState;
  private readonly engine: LmdbEngine;
  private readonly dataDir: string;

  private constructor(dataDir: string, source: number) {
    this.dataDir = dataDir;
    this.source = source;
    this.engine = openFormer(dataDir);
    this.state = new StoredState(this.engine, FORMER_LAYOUT);
  }

  /** Undefined where there is none that is still to be taken over. */
  static open(dataDir: string): V2Store | undefined {
    const marker = join(dataDir, MARKER);
    if (!existsSync(marker)) return undefined;
    return new V2Store(dataDir, Number(readFileSync(marker, 'utf8')));
  }

  /** Whether there is something that was not taken over yet. */
  static isWaiting(dataDir: string): boolean {
    return existsSync(join(dataDir, MARKER));
  }

  /** All of it is the cluster's now. */
  done(): void {
    rmSync(join(this.dataDir, MARKER), { force: true });
    syncDirectory(this.dataDir);
  }

  close(): Promise<void> {
    return this.engine.close();
  }
}
