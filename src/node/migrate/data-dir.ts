import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import type { Closable } from '../../base/scope.js';
import { RECORD, type StateRecord } from '../../contract/state.js';
import { applyJournal } from '../../inbox/state/journal.js';
import { assertUnlocked, versionOf } from '../../kv/io/data-dir.js';
import { LmdbEngine } from '../../kv/io/lmdb-engine.js';
import { SERVICE } from '../../kv/keys.js';
import { FileJournal } from '../../records/io/journal.js';
import type { Journal } from '../../records/records.js';
import { recordsOf } from '../../store/transfer/export.js';
import { CURRENT_LAYOUT, StoredState } from '../../store/transfer/reader.js';
import { GROUPS } from '../modules.js';
import { RANGES } from '../threads/open-engine.js';
import { V2_LAYOUT, V2_STORE_DIR, V2Store } from './v2-store.js';

/**
 * Reads the data directory of a stopped node, of this release or an older one, for an import into a cluster. The
 * directory is not modified.
 */
export class StoppedNodeDir implements Closable {
  /** Identifies this import to the cluster. The number changes whenever the directory's contents change. */
  readonly source: number;
  /** One engine for each store group of the node. */
  private readonly engines: readonly LmdbEngine[];
  private readonly states: readonly StoredState[];
  private readonly journal: Journal;

  private constructor(paths: readonly string[], isPresent: boolean, source: number, journal: Journal) {
    this.journal = journal;
    this.source = source;
    this.engines = paths.map(path => new LmdbEngine({ path, durability: 'flush', keepsFormat: true }));
    // A crash leaves a queue journal. It is applied in a transaction that `close` aborts.
    if (isPresent) for (const engine of this.engines) engine.hold(applyJournal, () => undefined);
    this.states = this.engines.map(engine => new StoredState(engine, isPresent ? CURRENT_LAYOUT : V2_LAYOUT));
  }

  /** Throws SHOAL_DATA_DIR_LOCKED, SHOAL_DATA_DIR_UNUSABLE or an error of LmdbEngine. */
  static async open(dataDir: string): Promise<StoppedNodeDir> {
    assertUnlocked(dataDir);
    const isKnown = versionOf(dataDir) !== undefined;
    const present = databasesIn([dataDir, ...groupFolders(dataDir)], RANGES);
    const paths = present.length > 0 ? present : databasesIn([dataDir], V2_STORE_DIR);
    if (!isKnown || paths.length === 0)
      throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', `${dataDir} is not a ShoalMQ data directory`, {
        remedy: 'Name the folder that was node.dataDir: it contains a file named "version".',
      });
    if (V2Store.isMigrationPending(dataDir))
      throw new ShoalError(
        'SHOAL_DATA_DIR_UNUSABLE',
        `the node of ${dataDir} was stopped while it was migrating the data of an older release`,
        {
          remedy: 'Start this node once more, and stop it when its log says that the migration is complete.',
        },
      );
    const journal = await FileJournal.open(dataDir);
    const opened = new StoppedNodeDir(paths, present.length > 0, await fingerprintOf(paths), journal);
    if (!opened.hasTenantTwice()) return opened;
    await opened.close();
    throw new ShoalError(
      'SHOAL_DATA_DIR_UNUSABLE',
      `the node of ${dataDir} was stopped while a tenant was being moved`,
      {
        remedy: 'Start this node once more, and stop it when the move is finished.',
      },
    );
  }

  private hasTenantTwice(): boolean {
    return SERVICES.some(service => {
      const tenants = this.states.flatMap(state =>
        [...state.tenants(service)].filter(tenant => state.has(service, tenant)),
      );
      return new Set(tenants).size < tenants.length;
    });
  }

  /** Yields retained messages, sessions and map entries. A record's body is valid until the next record. */
  *records(): Generator<StateRecord> {
    for (const service of SERVICES) for (const state of this.states) yield* recordsOf(state, service);
    const writer = new ByteWriter(1024);
    for (const { key, value } of this.states[0]!.entriesOfMap())
      yield { kind: RECORD.ENTRY, body: writer.reset().text(key).blob(value).view() };
    for (const [key, { text, isLocal }] of this.journal.initial)
      if (isLocal)
        yield { kind: RECORD.ENTRY, body: writer.reset().text(key).blob(Buffer.from(text)).view() };
  }

  async close(): Promise<void> {
    await Promise.all(this.engines.map(engine => engine.close()));
  }
}

const SERVICES = [SERVICE.RETAINED, SERVICE.SESSIONS] as const;
const FILE = 'data.mdb';

function groupFolders(dataDir: string): string[] {
  const groups = join(dataDir, GROUPS);
  const names = existsSync(groups) ? readdirSync(groups).sort() : [];
  return names.map(name => join(groups, name));
}

function databasesIn(folders: readonly string[], name: string): string[] {
  return folders.map(folder => join(folder, name)).filter(path => existsSync(join(path, FILE)));
}

/** Returns a hash of all bytes of the databases. It is never 0. */
async function fingerprintOf(paths: readonly string[]): Promise<number> {
  const hash = createHash('sha256');
  for (const path of paths) for await (const piece of createReadStream(join(path, FILE))) hash.update(piece);
  return Number(hash.digest().readBigUInt64BE() >> 11n) || 1;
}
