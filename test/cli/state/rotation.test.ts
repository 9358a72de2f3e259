import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { deleteOlder } from '../../../src/cli/state/rotation.js';

const of = (year: number) => `shoalmq-${year}0101T041500.000Z.backup`;

it.each([
  [1, []],
  [2, [of(2002)]],
  [9, [of(2001), of(2002)]],
])('keeps %i backups, all later ones, and all files of others', async (keep, older) => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const always = ['by-hand.backup', `${of(2000)}.gz`, of(2004), of(2099)];
  for (const name of [...always, of(2001), of(2002), `${of(2003)}.part`])
    writeFileSync(join(folder, name), '');
  await deleteOlder(join(folder, of(2004)), keep);
  expect(readdirSync(folder).sort()).toEqual([...always, ...older].sort());
});
