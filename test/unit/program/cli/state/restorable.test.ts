/** The commands refuse a backup with a record that no store would import, and name that record. */
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { RECORD, type StateRecord, writeRecord } from '../../../../../src/common/contract/state.js';
import { BackupWriter } from '../../../../../src/program/cli/state/backup-file.js';
import { checkRestorable } from '../../../../../src/program/cli/state/restorable.js';
import {
  readSessionExport,
  type SessionExport,
  writeSessionExport,
} from '../../../../../src/storage/inbox/format/import-commands.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { recordsOf } from '../../../../../src/storage/store/transfer/export.js';
import { CURRENT_LAYOUT, StoredState } from '../../../../../src/storage/store/transfer/reader.js';
import { attach, insert, subscribe, to } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';
import { set } from '../../../../support/unit/storage/retain/retain-calls.js';

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
});
afterEach(() => rmSync(folder, { recursive: true }));

/** Exports a retained message, and two sessions with wills that share the body of a message. */
function exported(): StateRecord[] {
  const store = new StoreHarness();
  const will = { delaySeconds: 0, message: message('gone', 'x') };
  for (const clientId of 'ab') subscribe(store, attach(store, { clientId, will }).attachment, to('a/b'));
  insert(store, 'f'.repeat(400_000));
  set(store, 'lamp', 'on');
  store.checkpoint();
  const state = new StoredState(store.engine, CURRENT_LAYOUT);
  return [SERVICE.RETAINED, SERVICE.SESSIONS].flatMap(service =>
    Array.from(recordsOf(state, service), ({ kind, body }) => ({ kind, body: Buffer.from(body) })),
  );
}

async function write(records: readonly StateRecord[]): Promise<void> {
  const writer = await BackupWriter.create(join(folder, 'backup'));
  for (const record of records) await writer.write(writeRecord(new ByteWriter(), record).view());
  await writer
    .finish({ retained: 1, sessions: 2, entries: 0 }, [], checkRestorable)
    .finally(() => writer.close());
}

function changed(
  { kind, body }: StateRecord,
  change: (session: SessionExport) => Partial<SessionExport>,
): StateRecord {
  const [writer, session] = [new ByteWriter(), readSessionExport(new ByteReader(body))];
  writeSessionExport(writer, { ...session, ...change(session) });
  return { kind, body: writer.view() };
}

const longer = (bytes: Uint8Array) => Buffer.concat([bytes, Buffer.alloc(99)]);

it('accepts what a store exports', async () => {
  await write(exported());
  expect(readdirSync(folder)).toEqual(['backup']);
});

it.each<[string, (records: StateRecord[]) => StateRecord]>([
  ['the retained message acme/lamp (unknown bytes', ([{ kind, body }]) => ({ kind, body: longer(body) })],
  [
    'the session acme/a (unknown bytes follow the will',
    ([, a]) => changed(a, ({ will }) => ({ will: { ...will!, value: longer(will!.value) } })),
  ],
  ['the session acme/a (a filter', ([, a]) => changed(a, () => ({ subscriptions: [to('#/a')] }))],
  [
    'the session other/a (a queued message does not match',
    ([, a]) => changed(a, () => ({ tenant: 'other' })),
  ],
  ['the session acme/b (a queued message lacks its body', ([, , b]) => b],
  ["the map's entry mode (", () => ({ kind: RECORD.ENTRY, body: new ByteWriter().text('mode').view() })],
  ['a record of kind 99 (', ([{ body }]) => ({ kind: 99, body })],
])('leaves no file, and names %s', async (words, damage) => {
  await expect(write([damage(exported())])).rejects.toThrow(words);
  expect(readdirSync(folder)).toEqual([]);
});
