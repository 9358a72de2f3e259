/** The two files of the archive that belong to no tenant. */
import { closeSync, constants, fdatasyncSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { writeDurablySync } from '../../base/io/durable-file.js';
import { PRIVATE_FILE } from '../../base/io/private-file.js';
import type { Peer } from '../gaps.js';

/** No tenant's folder has a dot in its name. */
const WATERMARK_FILE = 'watermark.bin';
const PEERS_FILE = 'peers.json';
const CHECKED_BYTES = 16;

export interface Watermark {
  /** Every message before this date is on the disk, or lies in a gap that is. */
  readonly untilMs: number;
  /** The cluster time of a graceful shutdown, or 0 while the archive runs. */
  readonly stoppedAtMs: number;
}

/** Returns undefined if the file is missing or damaged. */
export function readWatermark(dir: string): Watermark | undefined {
  try {
    const bytes = readFileSync(join(dir, WATERMARK_FILE));
    if (crc32(bytes.subarray(0, CHECKED_BYTES)) !== bytes.readUInt32LE(CHECKED_BYTES)) return undefined;
    return { untilMs: bytes.readDoubleLE(0), stoppedAtMs: bytes.readDoubleLE(8) };
  } catch {
    return undefined;
  }
}

/** Overwrites the file in place, which takes one disk operation and also works on most full disks. */
export function writeWatermark(dir: string, { untilMs, stoppedAtMs }: Watermark): void {
  const bytes = Buffer.alloc(CHECKED_BYTES + 4);
  bytes.writeDoubleLE(stoppedAtMs, bytes.writeDoubleLE(untilMs));
  bytes.writeUInt32LE(crc32(bytes.subarray(0, CHECKED_BYTES)), CHECKED_BYTES);
  const fd = openSync(join(dir, WATERMARK_FILE), constants.O_WRONLY | constants.O_CREAT, PRIVATE_FILE);
  try {
    writeSync(fd, bytes);
    fdatasyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

export function readPeers(dir: string): Peer[] {
  try {
    const peers = JSON.parse(readFileSync(join(dir, PEERS_FILE), 'utf8')) as Peer[];
    return peers.filter(
      ({ name, fromMs, toMs = 0 }) => typeof name === 'string' && Number.isFinite(fromMs + toMs),
    );
  } catch {
    return [];
  }
}

export function writePeers(dir: string, peers: readonly Peer[]): void {
  writeDurablySync(join(dir, PEERS_FILE), JSON.stringify(peers));
}

export function removeNodeFiles(dir: string): void {
  for (const name of [WATERMARK_FILE, PEERS_FILE]) rmSync(join(dir, name), { force: true });
}
