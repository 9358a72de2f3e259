/**
 * The file of a node's records of devices. One byte says whether the node has stopped in order. Three sections follow: the
 * head as JSON and batches of records; the rows of the open connections; and the reported devices as JSON. A section consists
 * of blocks, each compressed and behind its length, and ends with an empty one. The later sections are left out if
 * both are empty.
 *
 * The checksums of gzip reveal damage. Nothing else depends on the file, so each failure is only a warning.
 */
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gunzipSync, gzip } from 'node:zlib';
import { z } from 'zod';
import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { Data } from '../../../common/base/data.js';
import type { Log } from '../../../common/base/env.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { readRecords, writeByteString } from '../../../common/clients/device-record.js';
import { deletion } from './deletions.js';
import { savedDowntime } from './downtime.js';
import { restoreOpen } from './open-connections.js';
import { batchesOfChanges, type ReportedDevices, reportedChanges } from './reported.js';
import { type DeviceTable, positionAfter } from './table.js';

const FILE = 'devices.bin';
const NODE = { RUNNING: 0, STOPPED: 1 } as const;
const SECTION = { RECORDS: 0, OPEN: 1, REPORTED: 2 } as const;
const BLOCK_RECORDS = 2_048;

const fileHead = z.object({
  format: z.literal(1),
  beganAtMs: z.number(),
  gapUntilMs: z.number(),
  evictedUntilMs: z.number(),
  deletions: z.array(deletion),
  ...savedDowntime.shape,
  reportedVersion: z.number().optional(),
});

export type FileHead = Data<typeof fileHead>;

export class DeviceFile {
  /** The size of the file, or 0 if there is no valid one. */
  bytes = 0;
  private readonly path: string;
  private readonly log: Log;
  private hasFailed = false;

  constructor(dataDir: string, log: Log) {
    this.path = join(dataDir, FILE);
    this.log = log;
  }

  /** Fills an empty table with the records before any damage. `hasGap` is true if the last run had further ones. */
  async read(
    table: DeviceTable,
    reported: ReportedDevices,
  ): Promise<{ head: FileHead | undefined; hasGap: boolean }> {
    let head: FileHead | undefined;
    try {
      const bytes = await readFile(this.path);
      for (const [section, block] of blocksOf(bytes)) {
        if (head === undefined) head = fileHead.parse(JSON.parse(block.toString()));
        else if (section === SECTION.RECORDS) for (const record of readRecords(block)) table.restore(record);
        else if (section === SECTION.OPEN) restoreOpen(table, block);
        else if (section === SECTION.REPORTED)
          reported.apply(reportedChanges.parse(JSON.parse(block.toString())), 0);
      }
      reported.version = head?.reportedVersion ?? 0;
      this.bytes = bytes.length;
      return { head, hasGap: bytes[0] !== NODE.STOPPED };
    } catch (error) {
      const { code, message: reason } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT') return { head, hasGap: false };
      this.log.warn(
        { file: this.path, reason },
        'the records of devices cannot be read, so they begin anew; nothing else is lost',
      );
      return { head, hasGap: true };
    }
  }

  /** Replaces the file, and returns whether it could. The table may change meanwhile. */
  write(
    head: FileHead,
    table: DeviceTable,
    open: readonly Buffer[],
    reported: ReportedDevices,
  ): Promise<boolean> {
    return this.attempt(async () => {
      const file = new ByteWriter().u8(NODE.RUNNING);
      const block = new ByteWriter();
      const append = async (bytes: Buffer) => file.blob(await promisify(gzip)(bytes, { level: 1 }));
      const reportedBatches = batchesOfChanges([...reported.sinceMs]);
      await append(Buffer.from(JSON.stringify({ ...head, reportedVersion: reported.version })));
      for (let records = table.read('', '', BLOCK_RECORDS); records.length > 0; block.reset()) {
        for (const record of records) writeByteString(block.u32(record.length), record);
        await append(block.view());
        records = table.read('', positionAfter(records.at(-1)!), BLOCK_RECORDS);
      }
      await append(NO_BYTES);
      if (open.length + reportedBatches[0]!.length > 0) {
        for (const bytes of [...open, NO_BYTES]) await append(bytes);
        for (const batch of reportedBatches) await append(Buffer.from(JSON.stringify(batch)));
        await append(NO_BYTES);
      }
      await writeDurably(this.path, file.view());
      this.bytes = file.length;
    });
  }

  /** Changes the first byte. It replaces the file, because a power cut can damage a block that is written in place. */
  mark(state: keyof typeof NODE): Promise<boolean> {
    return this.attempt(async () =>
      writeDurably(this.path, (await readFile(this.path)).fill(NODE[state], 0, 1)),
    );
  }

  async remove(): Promise<void> {
    this.bytes = 0;
    for (const path of [this.path, `${this.path}.new`]) await rm(path, { force: true }).catch(this.warn);
  }

  private async attempt(change: () => Promise<void>): Promise<boolean> {
    await change().then(() => (this.hasFailed = false), this.warn);
    return !this.hasFailed;
  }

  private readonly warn = ({ message: reason }: Error): void => {
    if (!this.hasFailed)
      this.log.warn(
        { file: this.path, reason },
        "the records of devices cannot be saved; check the disk's free space and permissions",
      );
    this.hasFailed = true;
  };
}

/** Yields each block with the number of its section. @throws if the file is damaged or cut off. */
function* blocksOf(file: Buffer): Iterable<[number, Buffer]> {
  for (let at = 1, section = 0; ;) {
    const end = at + 4 + file.readUInt32LE(at);
    const block = gunzipSync(file.subarray(at + 4, end));
    if (block.length > 0) yield [section, block];
    else if (end === file.length) return;
    else section++;
    at = end;
  }
}
