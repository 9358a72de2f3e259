import { readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { ByteReader } from '../../../common/base/bytes.js';
import type { Random } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import { syncDirectory, writeDurablySync } from '../../../common/base/io/durable-file.js';
import type { Closable } from '../../../common/base/scope.js';
import type { KvReader, KvWriter } from '../../../storage/kv/engine/engine.js';
import { LmdbEngine } from '../../../storage/kv/io/lmdb-engine.js';
import { isPresent } from '../../../storage/kv/io/optional-files.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordSpan, SERVICE } from '../../../storage/kv/keys.js';
import { wholeService } from '../../../storage/kv/kv.js';
import { readDescriptor } from '../../../storage/kv/replicated/descriptor.js';
import { randomU53 } from '../../../storage/kv/replicated/identity.js';
import { RECORD } from '../../../storage/kv/replicated/records.js';
import { type StateLayout, StoredState } from '../../../storage/store/transfer/reader.js';

/** The folder in which storage versions 1 and 2 keep the node's local state and its replicas of the map. */
export const V2_STORE_DIR = 'apply-0';
/** The folder of the v2 routes. They were derived from the store and are not migrated. */
const V2_ROUTES_DIR = 'match-0';
/** This file exists until the migration is complete, and holds the number that identifies the migration. */
const MARKER = 'to-take-over';

/** The key prefixes and the session record of storage versions 1 and 2. */
export const V2_LAYOUT: StateLayout = {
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
 * Prepares a data directory of storage version 1 or 2 by copying the node's replicas of the map into `ranges`. Sessions
 * and retained messages are migrated later, once the cluster's ranges exist (migration.ts). The old folders stay
 * unchanged until the operator removes them. After a crash at any point, the next start continues the work. Throws
 * SHOAL_STORAGE_CORRUPT if the old store is missing but its routes exist.
 */
export function prepareRanges(dataDir: string, ranges: string, random: Random): void {
  const path = join(dataDir, ranges);
  if (isPresent(path)) return;
  if (!isPresent(join(dataDir, V2_STORE_DIR, 'data.mdb'))) {
    if (!isPresent(join(dataDir, V2_ROUTES_DIR))) return;
    const message = `${join(dataDir, V2_STORE_DIR)} is missing, while ${V2_ROUTES_DIR} of the same release is there`;
    throw new ShoalError('SHOAL_STORAGE_CORRUPT', message);
  }
  writeDurablySync(join(dataDir, MARKER), `${randomU53(random) || 1}\n`);
  const temporary = `${path}.new`;
  rmSync(temporary, { recursive: true, force: true });
  const v2Engine = openV2Engine(dataDir);
  const engine = new LmdbEngine({ path: temporary, durability: 'flush' });
  engine.write(
    writer => copyMap(v2Engine, writer),
    () => undefined,
  );
  void engine.close();
  void v2Engine.close();
  renameSync(temporary, path);
  syncDirectory(dataDir);
}

function openV2Engine(dataDir: string): LmdbEngine {
  return new LmdbEngine({ path: join(dataDir, V2_STORE_DIR), durability: 'flush', isReadOnly: true });
}

/** Copies the store's identity and its replicas of the map: Raft records, entries and per-range metadata. */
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
  // The per-range metadata of the map lies under the key prefix `L m`.
  const [local] = descriptors.start;
  copy(Uint8Array.of(local!, SERVICE.MAP), Uint8Array.of(local!, SERVICE.MAP + 1));
}

/** The local, unreplicated store of storage versions 1 and 2. */
export class V2Store implements Closable {
  /** Identifies this store's migration to the cluster. */
  readonly source: number;
  readonly state: StoredState;
  private readonly engine: LmdbEngine;
  private readonly dataDir: string;

  private constructor(dataDir: string, source: number) {
    this.dataDir = dataDir;
    this.source = source;
    this.engine = openV2Engine(dataDir);
    this.state = new StoredState(this.engine, V2_LAYOUT);
  }

  /** Opens the v2 store. Returns undefined if no migration is pending. */
  static open(dataDir: string): V2Store | undefined {
    const marker = join(dataDir, MARKER);
    if (!isPresent(marker)) return undefined;
    return new V2Store(dataDir, Number(readFileSync(marker, 'utf8')));
  }

  /** Returns whether the directory holds a v2 store that has not been migrated completely. */
  static isMigrationPending(dataDir: string): boolean {
    return isPresent(join(dataDir, MARKER));
  }

  /** Records that the migration is complete. */
  markMigrated(): void {
    rmSync(join(this.dataDir, MARKER), { force: true });
    syncDirectory(this.dataDir);
  }

  close(): Promise<void> {
    return this.engine.close();
  }
}
