import { closeSync, fdatasyncSync, mkdtempSync, openSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

const WRITE_BYTES = 1024 * 1024;
const WRITES = 32;

/** Returns the MB a second at which the temporary folder's disk overwrites a file, with a flush after each MiB. */
export function flushedMbPerSecond(): number {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-disk-'));
  const file = openSync(path.join(directory, 'file'), 'w');
  const bytes = Buffer.alloc(WRITE_BYTES, 'x');
  const writeAll = (): void => {
    for (let at = 0; at < WRITES; at++) {
      writeSync(file, bytes, 0, WRITE_BYTES, at * WRITE_BYTES);
      fdatasyncSync(file);
    }
  };
  try {
    writeAll();
    const beganMs = performance.now();
    writeAll();
    return (WRITES * WRITE_BYTES) / 1000 / (performance.now() - beganMs);
  } finally {
    closeSync(file);
    rmSync(directory, { recursive: true, force: true });
  }
}
