/**
 * Component `offline` works on the data of nodes that do not run. It serves the commands `import`, `storage salvage` and
 * `storage compact`. This file opens the data directories of stopped nodes.
 *
 * | file | contents |
 * | --- | --- |
 * | stored-ranges.ts | the replicas in a stopped store's database, and the choice of the newest of each range |
 * | log-tails.ts | applying the entries that are only in the logs after a power cut |
 * | salvage.ts | reading the intact data of a damaged directory, and reporting the losses |
 * | damaged-queues.ts | making the queues of such a directory readable |
 * | offline-store.ts | `OfflineStore`: changing the sessions and retained messages of a stopped standalone node |
 * | mosquitto-db.ts | reading mosquitto's database |
 * | mosquitto-import.ts, dynsec-import.ts | storing mosquitto's sessions and retained messages; its users and rules |
 *
 * Invariants
 * - A running node imports nothing from here. The migration of old storage versions runs inside a node, so it is in
 *   node/migrate.
 * - No file here opens the directory of a running node.
 * - A directory that is imported into a cluster is only read.
 * - An import takes all ranges of the old cluster or none, so that no session is missing unnoticed.
 * - An import and a salvage take over the wills that the node's last stop has left.
 */

import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { FileJournal } from '../../broker/records/io/journal.js';
import type { Journal } from '../../broker/records/records.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { isStorageError, ShoalError } from '../../common/base/errors.js';
import type { OnProgress, ProgressOf } from '../../common/base/progress.js';
import type { Closable } from '../../common/base/scope.js';
import { RECORD, type StateRecord } from '../../common/contract/state.js';
import { type LeftWill, readLeftWills } from '../../common/contract/stop.js';
import { applyJournal } from '../../storage/inbox/state/journal.js';
import { notesIn } from '../../storage/inbox/state/publisher-dedup.js';
import { assertUnlocked, awaitHeartbeat, STOP_FILE, versionOf } from '../../storage/kv/io/data-dir.js';
import { DATA_FILE } from '../../storage/kv/io/data-file.js';
import { LmdbEngine } from '../../storage/kv/io/lmdb-engine.js';
import { logFilesIn } from '../../storage/kv/io/redo-log.js';
import { SERVICE } from '../../storage/kv/keys.js';
import { cleanWillRecord } from '../../storage/store/transfer/clean-wills.js';
import { recordsOf } from '../../storage/store/transfer/export.js';
import { Notes } from '../../storage/store/transfer/notes.js';
import { CURRENT_LAYOUT, StoredState } from '../../storage/store/transfer/reader.js';
import { V2_LAYOUT, V2_STORE_DIR, V2Store } from '../node/migrate/v2-store.js';
import { GROUPS } from '../node/modules.js';
import { readStopRecord } from '../node/stop/stop-file.js';
import { extraStoresIn, storeFolder } from '../node/store-folders.js';
import { CREATED_MARKER, RANGES } from '../node/threads/open-engine.js';
import { applyLogTails } from './log-tails.js';
import { assertComplete, newestRanges, type StoredRange } from './stored-ranges.js';

/** The data of one store group: for each service, its parts in key order. */
export type GroupState = Readonly<Record<Service, readonly StoredState[]>>;
type Service = (typeof SERVICE)[keyof typeof SERVICE];

/**
 * Reads the data directories of stopped nodes, of this release or an older one, for an import into a cluster. Several
 * directories must belong to one cluster, and the newest replica of each range counts. They are not modified.
 */
export class StoppedNodeDirs implements Closable {
  /** Identifies this import to the cluster. The number changes whenever the directories' contents change. */
  source = 0;
  private readonly engines: LmdbEngine[] = [];
  private readonly groups: GroupState[] = [];
  private readonly journals: Journal[] = [];
  private wills: readonly LeftWill[] = [];

  /** Throws SHOAL_DATA_DIR_LOCKED, SHOAL_DATA_DIR_UNUSABLE or an error of LmdbEngine. */
  static async open(dataDirs: readonly string[], progressOf?: ProgressOf): Promise<StoppedNodeDirs> {
    const opened = new StoppedNodeDirs();
    try {
      await opened.load([...new Set(dataDirs.map(dataDir => resolve(dataDir)))].sort(), progressOf);
      return opened;
    } catch (error) {
      await opened.close();
      throw error;
    }
  }

  private async load(dataDirs: readonly string[], progressOf?: ProgressOf): Promise<void> {
    const where = dataDirs.join(', ');
    await Promise.all(dataDirs.map(dataDir => awaitHeartbeat(dataDir)));
    const v2Dir = dataDirs.filter(isV2).at(0);
    if (v2Dir !== undefined && dataDirs.length > 1)
      throw unusable(`${v2Dir} is of release 0.1, whose nodes share no data`, 'Import it by itself.');
    const groups = v2Dir === undefined ? databasesByGroup(dataDirs) : [[join(v2Dir, V2_STORE_DIR)]];
    this.source = await fingerprintOf(groups.flat(), progressOf?.('identifying the data'));
    for (const dataDir of dataDirs) this.journals.push(await FileJournal.open(dataDir));
    for (const dataDir of dataDirs)
      this.wills = this.wills.concat(
        await leftWillsIn(dataDir, what => {
          throw unusable(
            `${dataDir}: ${what}`,
            `Use an intact copy of the directory, or delete its file "${STOP_FILE}" to import it without those wills.`,
          );
        }),
      );
    for (const paths of groups) {
      const engines = paths.map(path => this.openEngine(path, progressOf?.(`checking ${path}`)));
      this.groups.push(v2Dir === undefined ? stateOf(engines, where) : v2StateOf(engines[0]!));
    }
    if (this.hasTenantTwice())
      throw unusable(
        `the node of ${where} was stopped while a tenant was being moved`,
        'Start this node once more, and stop it when the move is finished.',
      );
  }

  private openEngine(path: string, onChecked?: OnProgress): LmdbEngine {
    const engine = new LmdbEngine({ path, durability: 'flush', isReadOnly: true, onChecked });
    this.engines.push(engine);
    return engine;
  }

  private hasTenantTwice(): boolean {
    return SERVICES.some(service => {
      const held = (state: StoredState) => [...state.tenants(service)].filter(one => state.has(service, one));
      const tenants = this.groups.flatMap(group => [...new Set(group[service].flatMap(held))]);
      return new Set(tenants).size < tenants.length;
    });
  }

  /** Yields retained messages, sessions and map entries. A record's body is valid until the next record. */
  records(): Generator<StateRecord> {
    return recordsIn(this.groups, this.journals, this.wills);
  }

  async close(): Promise<void> {
    await Promise.all(this.engines.map(engine => engine.close()));
  }
}

const SERVICES = [SERVICE.RETAINED, SERVICE.SESSIONS] as const;

export function* recordsIn(
  groups: readonly GroupState[],
  journals: readonly Journal[],
  wills: readonly LeftWill[],
): Generator<StateRecord> {
  for (const service of SERVICES)
    for (const state of groups.flatMap(group => group[service])) yield* recordsOf(state, service);
  for (const will of wills) yield cleanWillRecord(will);
  const writer = new ByteWriter(1024);
  for (const state of groups.flatMap(group => group[SERVICE.MAP]))
    for (const { key, value } of state.entriesOfMap())
      yield { kind: RECORD.ENTRY, body: writer.reset().text(key).blob(value).view() };
  for (const { initial } of journals)
    for (const [key, { text, isLocal }] of initial)
      if (isLocal)
        yield { kind: RECORD.ENTRY, body: writer.reset().text(key).blob(Buffer.from(text)).view() };
}

/** Returns the wills of clean sessions that the node's last stop has not published. */
export async function leftWillsIn(dataDir: string, damaged: (what: string) => void): Promise<LeftWill[]> {
  try {
    const record = await readStopRecord(dataDir);
    return record === undefined ? [] : readLeftWills(new ByteReader(record.wills));
  } catch (error) {
    damaged(`${STOP_FILE}: ${(error as Error).message}, so the wills that the last stop has left are lost`);
    return [];
  }
}

/**
 * Returns the databases of each store group, also those whose files are lost. Throws if the node runs, or has none. If
 * `damaged` is given, it is told of an unreadable version, and the databases are then taken to be of today's.
 */
export async function databasesOfStopped(
  dataDir: string,
  damaged?: (what: string) => void,
): Promise<string[][]> {
  await awaitHeartbeat(dataDir);
  assertUnlocked(dataDir);
  const databases = databasesByGroup([dataDir]);
  if (damaged !== undefined && databases.length > 0 && !hasReadableVersion(dataDir))
    damaged('version: it is missing or damaged, which loses no data');
  else if (isV2(dataDir))
    throw unusable(`${dataDir} is of release 0.1`, 'Start a node on it once, which migrates it.');
  return databases;
}

function hasReadableVersion(dataDir: string): boolean {
  try {
    return versionOf(dataDir) !== undefined;
  } catch (error) {
    if (isStorageError(error)) return false;
    throw error;
  }
}

function stateOf(engines: readonly LmdbEngine[], where: string): GroupState {
  // A crash leaves unapplied entries and a queue journal. They are applied in a transaction that `close` aborts.
  applyLogTails(engines);
  for (const engine of engines) engine.writeUnflushed(applyJournal);
  const sessions = newestRanges(engines, SERVICE.SESSIONS);
  const retained = newestRanges(engines, SERVICE.RETAINED);
  assertComplete(sessions, retained, where);
  const notes = new Notes();
  for (const { id, engine } of sessions) for (const entry of notesIn(id, engine).notes) notes.add(entry);
  const partOf = ({ engine, boundary }: StoredRange) =>
    new StoredState(engine, CURRENT_LAYOUT, { span: boundary, notes });
  return {
    [SERVICE.SESSIONS]: sessions.map(partOf),
    [SERVICE.RETAINED]: retained.map(partOf),
    [SERVICE.MAP]: newestRanges(engines, SERVICE.MAP).map(partOf),
  };
}

function v2StateOf(engine: LmdbEngine): GroupState {
  const all = [new StoredState(engine, V2_LAYOUT)];
  return { [SERVICE.SESSIONS]: all, [SERVICE.RETAINED]: all, [SERVICE.MAP]: all };
}

/** Returns true for a directory of storage version 1 or 2, and throws if the directory cannot be imported. */
function isV2(dataDir: string): boolean {
  assertUnlocked(dataDir);
  const isKnown = versionOf(dataDir) !== undefined;
  const hasRanges = databasesByGroup([dataDir]).length > 0;
  if (!isKnown || !(hasRanges || isDatabase(join(dataDir, V2_STORE_DIR))))
    throw unusable(
      `${dataDir} is not a ShoalMQ data directory`,
      'Name the folder that was node.dataDir: it contains a file named "version".',
    );
  if (V2Store.isMigrationPending(dataDir))
    throw unusable(
      `the node of ${dataDir} was stopped while it was migrating the data of an older release`,
      'Start this node once more, and stop it when its log says that the migration is complete.',
    );
  return !hasRanges;
}

/** Returns the databases of each store group that has any, starting with the default group. */
function databasesByGroup(dataDirs: readonly string[]): string[][] {
  const names = dataDirs.flatMap(dataDir => namesIn(join(dataDir, GROUPS)));
  const folders = ['', ...[...new Set(names)].sort().map(name => join(GROUPS, name))];
  return folders
    .map(folder => dataDirs.flatMap(dataDir => databasesIn(join(dataDir, folder))))
    .filter(paths => paths.length > 0);
}

/** Returns the databases of a group's first store, and of its extra ones. */
function databasesIn(folder: string): string[] {
  return [folder, ...extraStoresIn(folder).map(number => storeFolder(folder, number))]
    .filter(store => existsSync(join(store, CREATED_MARKER)) || isDatabase(join(store, RANGES)))
    .map(store => join(store, RANGES));
}

function namesIn(folder: string): string[] {
  return existsSync(folder) ? readdirSync(folder) : [];
}

function isDatabase(path: string): boolean {
  return existsSync(join(path, DATA_FILE));
}

function unusable(message: string, remedy: string): ShoalError {
  return new ShoalError('SHOAL_DATA_DIR_UNUSABLE', message, { remedy });
}

/** Returns a hash of all bytes of the databases. It is never 0. */
async function fingerprintOf(paths: readonly string[], onProgress?: OnProgress): Promise<number> {
  const hash = createHash('sha256');
  const files = paths.flatMap(path => [join(path, DATA_FILE), ...logFilesIn(path)]).filter(existsSync);
  const totalBytes = files.reduce((sum, file) => sum + statSync(file).size, 0);
  let doneBytes = 0;
  for (const file of files)
    for await (const piece of createReadStream(file)) {
      hash.update(piece);
      doneBytes += piece.length;
      onProgress?.(doneBytes, totalBytes);
    }
  return Number(hash.digest().readBigUInt64BE() >> 11n) || 1;
}
