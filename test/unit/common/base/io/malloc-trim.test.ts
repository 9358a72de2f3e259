import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { expect, it } from 'vitest';

const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } };

/** It frees 64 MiB of small buffers below one that stays, and prints what an eviction makes the process return. */
const PROGRAM = `
  const { MemoryShortage } = await import(${JSON.stringify(resolve('dist/src/program/node/process/memory-shortage.js'))});
  const buffers = Array.from({ length: 2049 }, () => Buffer.allocUnsafeSlow(32_768).fill(1));
  buffers.splice(0, 2048);
  gc();
  gc();
  const shortage = new MemoryShortage(undefined);
  const before = process.memoryUsage.rss();
  shortage.relieved();
  shortage.second();
  console.log(before - process.memoryUsage.rss(), buffers.length);
`;

it.skipIf(header.glibcVersionRuntime === undefined)(
  'the memory that an eviction frees returns to the system',
  () => {
    const output = execFileSync(process.execPath, ['--expose-gc', '--input-type=module', '-e', PROGRAM]);
    expect(Number.parseInt(String(output), 10)).toBeGreaterThan(32 * 2 ** 20);
  },
);
