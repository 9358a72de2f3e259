import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { LAST_BACKUP_KEY } from '../../../../../src/admin/ops/backups/last-backup.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { Message, writeMessage } from '../../../../../src/common/contract/message.js';
import { RECORD } from '../../../../../src/common/contract/state.js';
import { BackupWriter } from '../../../../../src/program/cli/state/backup-file.js';
import { noCounts } from '../../../../../src/program/cli/state/contents.js';
import { deleteAll, deleteParts, olderBackups } from '../../../../../src/program/cli/state/rotation.js';

const of = (year: number) => `shoalmq-${year}0101T041500.000Z.backup`;

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
  return () => rmSync(folder, { recursive: true });
});

it.each([
  [1, []],
  [2, [of(2002)]],
  [9, [of(2001), of(2002)]],
])('keeps %i backups, all later ones, and all files of others', async (keep, older) => {
  const always = ['by-hand.backup', `${of(2000)}.gz`, of(2004), of(2099)];
  for (const name of [...always, of(2001), of(2002), `${of(2003)}.part`])
    writeFileSync(join(folder, name), '');
  await deleteParts(join(folder, of(2004)));
  await deleteAll((await olderBackups(join(folder, of(2004)), keep)).outdated);
  expect(readdirSync(folder).sort()).toEqual([...always, ...older].sort());
});

const retained = new ByteWriter().text('default');
writeMessage(
  retained,
  Object.assign(new Message(), { topic: Buffer.from('lamp'), payload: Buffer.from('on') }),
);

const RECORDS = {
  full: { kind: RECORD.RETAINED, body: retained.view() },
  users: { kind: RECORD.ENTRY, body: new ByteWriter().text('ann').view() },
  empty: { kind: RECORD.ENTRY, body: new ByteWriter().text(LAST_BACKUP_KEY).view() },
};

it.each([
  ['full full empty empty empty', [2]],
  ['full full users users users', [2]],
  ['users users empty', []],
  ['full full empty empty full', [0, 2]],
])('of the backups "%s", two are kept of the fullest kind', async (kinds, outdated) => {
  const files: string[] = [];
  for (const kind of kinds.split(' ')) {
    files.push(join(folder, of(2000 + files.length)));
    const writer = await BackupWriter.create(files.at(-1)!);
    await writer.record(RECORDS[kind]);
    await writer.finish(noCounts()).finally(() => writer.close());
  }
  expect((await olderBackups(files.at(-1)!, 2)).outdated).toEqual(outdated.map(at => files[at]));
});
