/** The files of a data directory, backups, and the records of operators. */

import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { open } from 'lmdb';
import { afterEach, beforeEach, vi } from 'vitest';
import { ApiKeys } from '../../src/admin/ops/access/keys.js';
import { hashOf } from '../../src/admin/ops/access/secrets.js';
import { ARCHIVE } from '../../src/admin/ops/archive/record.js';
import { readState } from '../../src/admin/ops/backups/commands.js';
import { QUEUE } from '../../src/admin/ops/queues/record.js';
import { restoreLogin, saveLogin } from '../../src/broker/auth/saved-login.js';
import {
  RULE_LIST,
  ruleListId,
  UNMATCHED_DENIAL,
  UNMATCHED_PERMISSION,
  USER,
  userId,
} from '../../src/broker/records/access.js';
import { BAN, banId } from '../../src/broker/records/bans.js';
import { FileJournal } from '../../src/broker/records/io/journal.js';
import {
  prefixOf,
  type RecordKind,
  Records,
  readRecord,
  type StoredRecord,
} from '../../src/broker/records/records.js';
import { TENANT as TENANT_KIND } from '../../src/broker/records/tenants.js';
import { ByteReader, ByteWriter } from '../../src/common/base/bytes.js';
import type { Queue } from '../../src/common/contract/queues.js';
import { RECORD, writeRecord } from '../../src/common/contract/state.js';
import {
  type LeftWill,
  type NodeStop,
  readLeftWills,
  writeLeftWill,
} from '../../src/common/contract/stop.js';
import { recordTopicOf, SyncRecord } from '../../src/integrations/bridge/sync-record.js';
import {
  BackupWriter,
  checkBackup,
  FILE_RECORD,
  readBackup,
} from '../../src/program/cli/state/backup-file.js';
import { MembersFile } from '../../src/program/node/cluster/members-file.js';
import { RulesFile } from '../../src/program/node/cluster/rules-file.js';
import { PersistentClock } from '../../src/program/node/process/persistent-clock.js';
import { decodeStopRecord, encodeStopRecord } from '../../src/program/node/stop/stop-file.js';
import { MemoryEngine } from '../../src/storage/kv/engine/memory-engine.js';
import {
  decodePointer,
  decodeValue,
  encodeFragments,
  encodePointer,
  encodeRecord,
  encodeValue,
  FragmentJoiner,
  type Pointer,
  readLog,
} from '../../src/storage/kv/engine/redo-record.js';
import { WriteBuffer } from '../../src/storage/kv/engine/write-buffer.js';
import { DataDir } from '../../src/storage/kv/io/data-dir.js';
import {
  decodeFormat,
  encodeFormat,
  FORMAT_WITH_JOURNAL,
  type Format,
} from '../../src/storage/kv/io/format.js';
import { LmdbEngine } from '../../src/storage/kv/io/lmdb-engine.js';
import { BootstrapMarker } from '../../src/storage/store/relay/bootstrap-marker.js';
import { Golden, textOf } from '../support/golden/golden.js';
import { NOW_MS, TENANT, utf8 } from '../support/golden/values.js';
import { NO_LOG } from '../support/unit/storage/kv/store-harness.js';

const golden = new Golden('files');
let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-golden-'));
});

afterEach(() => rmSync(folder, { recursive: true }));

/** Returns the codec of one file. Its reader gets a folder that holds only the golden bytes. */
function file<Value>(name: string, write: (value: Value) => unknown, read: () => unknown) {
  return {
    async write(value: Value) {
      await write(value);
      return readFileSync(join(folder, name));
    },
    read(bytes: Buffer) {
      writeFileSync(join(folder, name), bytes);
      return read();
    },
  };
}

// -- The database ------------------------------------------------------------------------------------------------

const LOG_ID = utf8('a log id');
const formats = { write: encodeFormat, read: (bytes: Buffer) => decodeFormat(bytes, '') };
golden.format<Format>('format of a database with a redo log', formats, {
  version: FORMAT_WITH_JOURNAL,
  logId: LOG_ID,
});

golden.format<{ id: Uint8Array; commit: number; number: number; flushed: number; changes: Uint8Array }>(
  'record of the redo log',
  {
    write: record => encodeRecord(new ByteWriter(), record, record.changes),
    read: bytes => readLog(bytes, LOG_ID, 5).records[0],
  },
  { id: LOG_ID, commit: 5, number: 3, flushed: 4, changes: utf8('changes') },
);

golden.format<Format>('format of a database whose redo log has segments', formats, {
  version: FORMAT_WITH_JOURNAL,
  logId: LOG_ID,
  start: { segment: 7, position: 8192 },
});

golden.format<Format>('format of a database whose redo log is stepped', formats, {
  version: FORMAT_WITH_JOURNAL,
  logId: LOG_ID,
  start: { segment: 7, position: 8192, commit: 11 },
  closed: [{ segment: 4, position: 4096, commit: 9, count: 5 }],
});

golden.format<Uint8Array>(
  'fragment of a write in the redo log',
  {
    write: changes => {
      const writer = new ByteWriter();
      encodeFragments(writer, { id: LOG_ID, commit: 5, number: 3, flushed: 4 }, changes, 0, 4096);
      return writer.view();
    },
    read: bytes => new FragmentJoiner().add(readLog(bytes, LOG_ID, 5).records[0]!),
  },
  utf8('changes'),
);

const POINTER: Pointer = { segment: 7, position: 4100, length: 5, commit: 6 };
golden.format<Pointer>(
  'pointer into a segment of the redo log',
  { write: pointer => encodePointer(LOG_ID, pointer), read: bytes => decodePointer(LOG_ID, bytes) },
  POINTER,
);

golden.format<Uint8Array>(
  'value in a segment of the redo log',
  {
    write: value => {
      const writer = new ByteWriter();
      encodeValue(
        part => writer.raw(part),
        { id: LOG_ID, commit: POINTER.commit, number: 3, flushed: 2 },
        value,
      );
      return writer.view();
    },
    read: bytes => decodeValue(bytes, LOG_ID, POINTER),
  },
  utf8('value'),
);

golden.lines('changes in the redo log', () => {
  const buffer = new WriteBuffer(new MemoryEngine(), 64);
  buffer.put(utf8('kept key'), utf8('value'));
  buffer.remove(utf8('removed key'));
  return [`bytes: ${textOf(buffer.since(0))}`];
});

golden.lines('files and entries of a database', async () => {
  const engine = new LmdbEngine({ path: folder, durability: 'async' });
  engine.writeUnflushed(writer => {
    writer.put(utf8('short key'), utf8('value'));
    writer.put(utf8(`${'k'.repeat(1024)} and its end`), utf8('value of a long key'));
  });
  await engine.close();
  const lines = [`files: ${readdirSync(folder).sort().join(' ')}`];
  const db = open<Buffer, Buffer>({
    path: folder,
    noSubdir: false,
    encoding: 'binary',
    keyEncoding: 'binary',
    readOnly: true,
  });
  for (const { key, value } of db.getRange({ start: Buffer.of(0) }))
    lines.push(`entry: ${textOf(key, new Map([['k'.repeat(1024), '1024 times k']]))} = ${textOf(value)}`);
  await db.close();
  return lines;
});

// -- Other files of a data directory -----------------------------------------------------------------------------

golden.lines('version and lock of a data directory', () => {
  const directory = new DataDir(folder);
  const lock = Object.keys(JSON.parse(readFileSync(join(folder, 'lock'), 'utf8')));
  directory.close();
  return [
    `version: ${textOf(readFileSync(join(folder, 'version')))}`,
    `fields of the lock: ${lock.join(' ')}`,
  ];
});

golden.value('marker of a bootstrapped service', async () => {
  const marker = new BootstrapMarker(folder, NO_LOG);
  marker.add(0x6d);
  await marker.close();
  return [readdirSync(folder), new BootstrapMarker(folder, NO_LOG).all];
});

const CLUSTER = { env: 'production', seeds: ['seed.example:4800'] };

golden.format<{ stop: NodeStop; abandoned: number; wills: LeftWill[] }>(
  'record of a stop',
  {
    write(record) {
      const wills = new ByteWriter();
      for (const { key, message } of record.wills) writeLeftWill(wills, key, utf8(message));
      return encodeStopRecord({ ...record, wills: wills.view() });
    },
    read(bytes) {
      const record = decodeStopRecord(bytes);
      return { ...record, wills: readLeftWills(new ByteReader(record.wills)) };
    },
  },
  { stop: { atMs: 3, defersWills: true }, abandoned: 4, wills: [{ key: 'tenant\0client', message: 'will' }] },
);

golden.format(
  'members of the cluster',
  file(
    'members.json',
    (addresses: string[]) => {
      const members = new MembersFile(folder, CLUSTER, NO_LOG);
      members.follow(() => addresses);
      return members.close();
    },
    () => new MembersFile(folder, CLUSTER, NO_LOG).addresses,
  ),
  ['192.0.2.7:4800'],
);

golden.lines('time of the cluster', async () => {
  const clockAt = (wallMs: number) =>
    new PersistentClock(folder, NO_LOG, { wallMs: () => wallMs, awakeMs: () => 0, uptimeMs: () => 0 });
  await clockAt(NOW_MS).close();
  // A wall clock that has gone back leaves the stored time as it is.
  await clockAt(NOW_MS - 3000).close();
  return [`bytes: ${textOf(readFileSync(join(folder, 'time')))}`];
});

golden.lines('steps of the wall clock', async () => {
  for (const wallMs of [NOW_MS, NOW_MS - 90_000]) {
    const clock = new PersistentClock(folder, NO_LOG, {
      wallMs: () => wallMs,
      awakeMs: () => 0,
      uptimeMs: () => 0,
    });
    clock.onStoresOpened(false);
    await clock.close();
  }
  return [`bytes: ${textOf(readFileSync(join(folder, 'clock-steps')))}`];
});

golden.value('file of the storage rules', async () => {
  const statuses = { overrides: { changes: {}, stopped: [], atMs: NOW_MS } };
  await new RulesFile(folder, { statuses } as never, NO_LOG, () => false).close();
  return readdirSync(folder);
});

golden.format(
  'journal of records',
  file(
    'records.jsonl',
    async (records: Map<string, StoredRecord>) => {
      const journal = await FileJournal.open(folder);
      for (const [key, record] of records) await journal.save(key, record);
      await journal.save('deleted', undefined);
    },
    async () => (await FileJournal.open(folder)).initial,
  ),
  new Map([
    ['local', { text: 'first', isLocal: true }],
    ['copied', { text: 'second', isLocal: false }],
  ]),
);

// -- Backups -----------------------------------------------------------------------------------------------------

golden.codes('kind of a record of a backup', { ...RECORD, ...FILE_RECORD });

golden.lines('exported entry of the map', async () => {
  const records = new Records(undefined, NO_LOG);
  records.cache('entry key', 'value');
  const answer = await readState(
    {} as never,
    records,
    {
      service: 'map',
      reader: 0,
      after: '',
      partial: false,
    },
    {} as never,
  );
  const { piece } = (answer as { body: { piece: string } }).body;
  return [`exported: ${textOf(Buffer.from(piece, 'base64').subarray(4))}`];
});

const BACKUP = {
  head: { source: 3, atMs: NOW_MS },
  counts: { retained: 4, sessions: 5, entries: 6, delayed: 7 },
  lacks: ['a range'],
  record: { kind: RECORD.ENTRY, body: utf8('body') },
};

golden.format(
  'whole backup',
  file(
    'backup',
    async ({ head, counts, lacks, record }: typeof BACKUP) => {
      // The id and the time of a backup are replaced, because they differ each time.
      const { json } = BackupWriter.prototype;
      vi.spyOn(BackupWriter.prototype, 'json').mockImplementationOnce(function (
        this: BackupWriter,
        kind,
        value,
      ) {
        return json.call(this, kind, { ...value, ...head });
      });
      const writer = await BackupWriter.create(join(folder, 'backup'));
      await writer.write(writeRecord(new ByteWriter(), record).view());
      await writer.finish(counts, lacks);
      await writer.close();
    },
    async () => {
      const records = [];
      for await (const record of readBackup(join(folder, 'backup'))) records.push(record);
      return { ...(await checkBackup(join(folder, 'backup'))), record: records[1] };
    },
  ),
  BACKUP,
);

// -- Records -----------------------------------------------------------------------------------------------------

function record<Value>(name: string, kind: RecordKind<Value>, id: string, value: Value): void {
  golden.value(`key of ${name}`, () => prefixOf(kind) + id);
  golden.format<Value>(
    `record of ${name}`,
    { write: one => utf8(JSON.stringify(one)), read: bytes => readRecord(kind, bytes.toString()) },
    value,
  );
}

const ban = {
  kind: 'clientId',
  who: 'client',
  tenant: TENANT,
  reason: 'reason',
  by: 'operator',
  atMs: 3,
  untilMs: 4,
} as const;
record('a ban', BAN, banId(ban), ban);

const user = {
  tenant: TENANT,
  name: 'user',
  hash: `$argon2id$v=19$m=19456,t=2,p=1$${'A'.repeat(22)}$${'A'.repeat(43)}`,
  changedAtMs: 3,
};
record('a user', USER, userId(user), user);

const subject = { tenant: TENANT, kind: 'user', name: 'name' } as const;
record('a list of rules', RULE_LIST, ruleListId(subject), {
  ...subject,
  rules: [{ permission: 'deny', action: 'publish', topic: 'plant/#', qos: [1], retain: true }],
  wholeNameTenant: 'other',
  changedAtMs: 3,
});

record('the denial of unmatched topics', UNMATCHED_DENIAL, TENANT, { changedAtMs: 3 });
record('the permission of unmatched topics', UNMATCHED_PERMISSION, TENANT, { changedAtMs: 4 });

record('a tenant', TENANT_KIND, TENANT, {
  name: TENANT,
  state: 'suspended',
  changedAtMs: 3,
  quotas: { connectionsMax: 4 },
  limits: { queueMessagesMax: 5 },
  features: { retain: false },
});

const queue = {
  tenant: TENANT,
  name: 'orders',
  filter: 'orders/#',
  messagesMax: 3000,
  bytesMax: 4_000_000,
  whenFull: 'wait',
  ageSecondsMax: 5,
  attemptsMax: 6,
  ackTimeoutSeconds: 7,
  inflightMax: 8,
  deadLetterTopic: 'dead/orders',
} as const;
record('a queue', QUEUE, `${TENANT}/orders`, queue as Queue);
record('an ordered queue', QUEUE, `${TENANT}/orders`, { ...queue, order: 'publisher' });

record("a tenant's archive", ARCHIVE, TENANT, {
  tenant: TENANT,
  changedAtMs: 3,
  settings: { filters: ['plant/#'], keepDays: 4, bytesMax: 50_000_000 },
  deletion: { beforeMs: 6, atMs: 7 },
  erasedAtMs: 8,
});

golden.lines('record of an API key', async () => {
  const records = new Records(undefined, NO_LOG);
  const key = {
    name: 'name',
    role: 'publisher',
    tenant: TENANT,
    createdAtMs: 3,
    createdBy: 'operator',
  } as const;
  const hash = hashOf((await new ApiKeys(records).create(key))!);
  const lines = [...records.stored].map(([id, { text }]) => `${id}: ${text.replace(hash, '<hash>')}`);
  return [...lines, `hash of the word secret: ${hashOf('secret')}`];
});

golden.format<object>(
  'saved login of a will',
  {
    write: ({ permit, ...identity }: { permit?: never }) =>
      utf8(saveLogin(identity as never, { topic: 'will', qos: 1, retain: false }, permit)),
    read: bytes => restoreLogin({ tenant: TENANT, user: 'user', clientId: 'client' }, bytes.toString()),
  },
  {
    attributes: { name: 'value' },
    permit: { digest: 'digest', usersVersion: 3, rulesVersion: 4 },
    grant: { link: 'link', peer: 'peer', isSuperuser: true, hasListenerTenant: false },
  },
);

golden.value("topic of a bridge's retained state", () => recordTopicOf('name'));

golden.format<Partial<SyncRecord>>(
  "a bridge's retained state",
  {
    write: some => utf8(Object.assign(new SyncRecord(0), some).encode()),
    read(bytes) {
      const found = new SyncRecord(9);
      found.decode(bytes.toString());
      return found;
    },
  },
  {
    syncedAtMs: 3,
    address: 4,
    topics: 5,
    hasSeparateBrokers: true,
    deleted: new Map([['gone', 6]]),
    crossed: new Map([['both', { value: 7, atMs: 9 }]]),
  },
);
