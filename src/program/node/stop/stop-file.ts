import { readFile, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { crc32 } from 'node:zlib';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Log } from '../../../common/base/env.js';
import { flushDirectory, writeDurably } from '../../../common/base/io/durable-file.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import { STOP_FILE } from '../../../storage/kv/io/data-dir.js';

export interface StopRecord {
  readonly stop: NodeStop;
  /** The number of sessions that the stop has abandoned. The next start counts them, because metrics end with a process. */
  readonly abandoned: number;
  /** A sequence of LeftWill. */
  readonly wills: Uint8Array;
}

const CHECKSUM_BYTES = 4;

/** The layout is: u32 CRC-32 of the rest, u53 atMs, u8 defersWills, u32 abandoned, blob wills. Later fields are ignored. */
export function encodeStopRecord({ stop, abandoned, wills }: StopRecord): Uint8Array {
  const body = new ByteWriter(32)
    .u53(stop.atMs)
    .u8(Number(stop.defersWills))
    .u32(abandoned)
    .blob(wills)
    .view();
  return new ByteWriter(CHECKSUM_BYTES + body.length).u32(crc32(body)).raw(body).view();
}

export function decodeStopRecord(bytes: Uint8Array): StopRecord {
  const reader = new ByteReader(bytes);
  if (bytes.length <= CHECKSUM_BYTES || reader.u32() !== crc32(bytes.subarray(CHECKSUM_BYTES)))
    throw new Error('the checksum is wrong');
  const stop = { atMs: reader.u53(), defersWills: reader.u8() === 1 };
  return { stop, abandoned: reader.u32(), wills: reader.blob() };
}

/** Returns the work that the last stop has left in a directory, if there is any. Throws if the record is damaged. */
export async function readStopRecord(dataDir: string): Promise<StopRecord | undefined> {
  try {
    return decodeStopRecord(await readFile(join(dataDir, STOP_FILE)));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

/**
 * The file `stop` in the data directory. It exists from the beginning of a stop until that stop, or the next
 * start, has finished its work. A failure is logged, and prevents neither a stop nor a start.
 */
export class StopFile {
  /** True if this run of the node has begun with the record of an earlier one. */
  wasTakenOver = false;
  /** The duration of the last write that has succeeded. */
  writeMs = 0;
  private readonly file: string;
  private readonly log: Log;
  /** The last change of the file. The next one waits for it. */
  private writing = Promise.resolve(true);

  constructor(dataDir: string, log: Log) {
    this.file = join(dataDir, STOP_FILE);
    this.log = log;
  }

  /** Returns the record of the previous stop, if there is one. */
  async takeOver(): Promise<StopRecord | undefined> {
    const record = await readStopRecord(dirname(this.file)).catch(error => void this.warn(error, 'read'));
    this.wasTakenOver = record !== undefined;
    return record;
  }

  /** Returns whether the record is on the disk. */
  write(record: StopRecord): Promise<boolean> {
    return (this.writing = this.writing.then(() => this.writeNow(record)));
  }

  private async writeNow(record: StopRecord): Promise<boolean> {
    try {
      const beganMs = performance.now();
      await writeDurably(this.file, encodeStopRecord(record));
      this.writeMs = performance.now() - beganMs;
      return true;
    } catch (error) {
      this.warn(error, 'written');
      return false;
    }
  }

  /** `mustFlush` is needed if a power cut could otherwise bring back wills that have been published. */
  async remove({ mustFlush }: { readonly mustFlush: boolean }): Promise<void> {
    await (this.writing = this.writing.finally(() => this.removeNow(mustFlush)));
  }

  private async removeNow(mustFlush: boolean): Promise<void> {
    try {
      await rm(this.file);
      if (mustFlush) await flushDirectory(dirname(this.file));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') this.warn(error, 'removed');
    }
  }

  private warn(error: unknown, verb: string): void {
    this.log.warn(
      { file: this.file, err: String(error) },
      `the record of a stop cannot be ${verb}, so some wills may be lost, early or repeated; check the disk`,
    );
  }
}
