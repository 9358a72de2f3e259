import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { RECORD, RecordReader, writeRecord } from '../../../../../src/common/contract/state.js';
import {
  BackupWriter,
  checkBackup,
  FILE_RECORD,
  readBackup,
} from '../../../../../src/program/cli/state/backup-file.js';
import { Spool } from '../../../../../src/program/cli/state/spool.js';
import { lacks } from '../../../../support/requirements.js';

const COUNTS = { retained: 1, sessions: 2, entries: 0 };

let folder: string;
let file: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
  file = join(folder, 'backup');
});
afterEach(() => rmSync(folder, { recursive: true }));

function record(body: string): Buffer {
  return writeRecord(new ByteWriter(), { kind: RECORD.SESSION, body: Buffer.from(body) }).copy();
}

async function write(...bodies: string[]): Promise<void> {
  const writer = await BackupWriter.create(file);
  for (const body of bodies) await writer.write(record(body));
  await writer.finish(COUNTS);
  await writer.close();
}

function refusal(code: string, words: string) {
  return expect.objectContaining({ code, message: expect.stringContaining(words) });
}

it('a spool returns its bytes in order from several files, none of which has a name', async () => {
  const spool = new Spool(file, 4);
  onTestFinished(() => spool.close());
  for (const text of ['ab', '', 'cde', 'fghijk', 'l']) await spool.write(Buffer.from(text));
  expect(readdirSync(folder)).toEqual([]);
  const pieces = [];
  for await (const piece of spool.drain()) pieces.push(`${piece}`);
  expect(pieces).toEqual(['abcde', 'fghijk', 'l']);
});

describe('a backup file', () => {
  it('returns the records that were written', async () => {
    // The record outlasts the buffers into which the file is read.
    const large = 'abcdefg'.repeat(1_000_000);
    await write('one', '', large);
    const { head, counts } = await checkBackup(file);
    expect(counts).toEqual(COUNTS);
    expect(head.source).toBeGreaterThan(0);
    const found: string[] = [];
    for await (const { kind, body } of readBackup(file))
      if (kind === RECORD.SESSION) found.push(Buffer.from(body).toString());
    expect(found).toEqual(['one', '', large]);
    expect(readdirSync(folder)).toEqual(['backup']);
  });

  it('is checked whole if a record is too long to be read before the checksum', async () => {
    await write('one', 'x'.repeat(11_000_000), 'three');
    const lengths: number[] = [];
    await checkBackup(
      file,
      undefined,
      ({ kind, body }) => kind === RECORD.SESSION && lengths.push(body.length),
    );
    expect(lengths).toEqual([3, 11_000_000, 5]);
  });

  it('blames the checksum before a record', async () => {
    const refuse = () => {
      throw new Error('refused');
    };
    await write('one');
    await expect(checkBackup(file, undefined, refuse)).rejects.toThrow('refused');
    appendFileSync(file, 'x');
    await expect(checkBackup(file, undefined, refuse)).rejects.toEqual(
      refusal('SHOAL_BACKUP_FILE', 'checksum'),
    );
  });

  it('never overwrites another file', async () => {
    writeFileSync(file, 'precious');
    await expect(write('one')).rejects.toEqual(refusal('SHOAL_BACKUP_FILE', 'is there already'));
    expect(readFileSync(file, 'utf8')).toBe('precious');
  });

  it('does not exist until it is complete', async () => {
    const writer = await BackupWriter.create(file);
    await writer.write(record('one'));
    expect(readdirSync(folder)).toEqual(['backup.part']);
    await writer.close();
    expect(readdirSync(folder)).toEqual([]);
  });

  it.skipIf(lacks(existsSync('/dev/full') ? undefined : 'it needs /dev/full'))(
    'says that the disk is full',
    async () => {
      // Every write of a file handle goes to a device that is always full.
      const full = await open('/dev/full', 'w');
      const spy = vi
        .spyOn(Object.getPrototypeOf(full), 'writeFile')
        .mockImplementation(() => full.write('x'));
      onTestFinished(() => {
        spy.mockRestore();
        return full.close();
      });
      await expect(write('one')).rejects.toEqual(refusal('SHOAL_STORAGE_FULL', 'not enough disk space'));
    },
  );

  it('is refused when it was cut short or altered', async () => {
    const torn = refusal('SHOAL_BACKUP_FILE', 'checksum');
    await write('one', 'two');
    const whole = readFileSync(file);
    for (const length of [whole.length - 1, whole.length - 40, 60]) {
      writeFileSync(file, whole);
      truncateSync(file, length);
      await expect(checkBackup(file), `${length} bytes`).rejects.toEqual(torn);
    }
    writeFileSync(file, whole);
    appendFileSync(file, 'x');
    await expect(checkBackup(file)).rejects.toEqual(torn);
    const altered = Buffer.from(whole);
    altered[30]! ^= 1;
    writeFileSync(file, altered);
    await expect(checkBackup(file)).rejects.toEqual(torn);
  });

  it('is refused when it is another kind of file, or from a newer release', async () => {
    const none = refusal('SHOAL_BACKUP_FILE', 'not a ShoalMQ backup');
    for (const text of ['', 'x', 'x'.repeat(1000)]) {
      writeFileSync(file, text);
      await expect(checkBackup(file)).rejects.toEqual(none);
    }
    writeFileSync(file, `ShoalMQ backup 2\n${'x'.repeat(1000)}`);
    await expect(checkBackup(file)).rejects.toEqual(refusal('SHOAL_STORAGE_VERSION', 'format 2'));
    await expect(checkBackup(join(folder, 'none'))).rejects.toEqual(refusal('SHOAL_BACKUP_FILE', 'ENOENT'));
  });
});

it('records are read from chunks of any size', () => {
  const bodies = ['', 'a', 'x'.repeat(300), 'end'];
  const all = Buffer.concat(bodies.map(record));
  for (const size of [1, 2, 3, 5, 64, 1000]) {
    const reader = new RecordReader();
    const found: string[] = [];
    const reused = Buffer.alloc(size);
    for (let at = 0; at < all.length; at += size)
      for (const { kind, body } of reader.take(reused.subarray(0, all.copy(reused.fill(0xff), 0, at)))) {
        expect(kind).toBe(RECORD.SESSION);
        found.push(Buffer.from(body).toString());
      }
    expect(found, `pieces of ${size}`).toEqual(bodies);
    expect(reader.isEmpty).toBe(true);
  }
  expect(Object.values(RECORD).every(kind => kind < FILE_RECORD.HEAD)).toBe(true);
});
