import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { useNativeCrc32 } from '../../../../../src/storage/kv/engine/crc32.js';
import { crc32c, useNativeCrc32c } from '../../../../../src/storage/kv/engine/crc32c.js';
import { LmdbEngine } from '../../../../../src/storage/kv/io/lmdb-engine.js';
import { loadNativeChecksum } from '../../../../../src/storage/kv/io/native-checksum.js';
import { compactDatabase } from '../../../../../src/storage/kv/io/rewrite.js';
import { entriesIn, wholeService } from '../../../../../src/storage/kv/kv.js';
import { clearSpans } from '../../../../../src/storage/kv/replicated/spans.js';

const ALL = wholeService(0x6b);
const MIB = 2 ** 20;

function open(): { readonly engine: LmdbEngine; readonly path: string } {
  const path = mkdtempSync(join(tmpdir(), 'shoal-large-'));
  const engine = new LmdbEngine({ path, durability: 'flush' });
  onTestFinished(() => engine.close().then(() => rmSync(path, { recursive: true })));
  return { engine, path };
}

function put(engine: LmdbEngine, keys: readonly string[], bytes: number): void {
  engine.writeUnflushed(writer => {
    for (const key of keys) writer.put(Buffer.from(`k${key}`), Buffer.alloc(bytes, key.at(-1)));
  });
}

describe('the native checksum', () => {
  it('equals that of JavaScript at any offset, length and seed, also in shared memory', () => {
    expect(loadNativeChecksum()).toBe(true);
    const bytes = new Uint8Array(new SharedArrayBuffer(70_000));
    for (let at = 0; at < bytes.length; at++) bytes[at] = (at * at) % 251;
    for (const [start, length] of [511, 512, 513, 4099, 65_537].entries())
      for (const seed of [0, 7, 0xffff_fffe, 2 ** 40 + 3]) {
        const end = start + length;
        let inShortPieces = seed;
        for (let at = start; at < end; at += 100)
          inShortPieces = crc32c(bytes, at, Math.min(at + 100, end), inShortPieces);
        expect(crc32c(bytes, start, end, seed)).toBe(inShortPieces);
      }
  });

  it('is not adopted if it gives other values', () => {
    expect([useNativeCrc32c(() => 1), useNativeCrc32(() => 1)]).toEqual([false, false]);
  });

  it('is not needed on a platform without its binary', () => {
    const script = `
      import { loadNativeChecksum } from './dist/src/storage/kv/io/native-checksum.js';
      import { crc32c } from './dist/src/storage/kv/engine/crc32c.js';
      console.log([loadNativeChecksum(), crc32c(Buffer.alloc(999, 'x'), 0, 999)].join());`;
    const output = execFileSync(process.execPath, ['--no-addons', '--input-type=module', '-e', script]);
    expect(`${output}`).toBe(`false,${crc32c(Buffer.alloc(999, 'x'), 0, 999)}\n`);
  });
});

it('a snapshot that reuses its values keeps each intact during its visit, beside other reads', () => {
  const { engine } = open();
  put(engine, ['1', '3', `${'4'.repeat(3000)}5`, '7'], 70_000);
  // These stay in the write buffer, and are visited while the scan of the file holds its next value.
  put(engine, ['2', `${'6'.repeat(3000)}8`], 10);
  const snapshot = engine.snapshot({ reusesValues: true });
  const seen: string[] = [];
  snapshot.scan(ALL.start, ALL.end, (_, value) => {
    entriesIn(snapshot, ALL, 1);
    snapshot.get(Buffer.from('k1'));
    seen.push(String.fromCharCode(...new Set(value)));
    value.fill(0);
    return true;
  });
  snapshot.close();
  expect(seen).toEqual(['1', '2', '3', '5', '8', '7']);
});

it('a step of a deletion ends after a few large values', () => {
  const { engine } = open();
  put(engine, [...'123456'], MIB);
  const spans = [ALL];
  const step = () => {
    engine.writeUnflushed(writer => void clearSpans(writer, spans, 1000, {}));
    return [entriesIn(engine, ALL).length, spans.length];
  };
  expect([step(), step()]).toEqual([
    [2, 1],
    [0, 0],
  ]);
});

it('a compaction reports the bytes of each of its passes', async () => {
  const { engine, path } = open();
  put(engine, [...'12'], MIB);
  await engine.close();
  const last: Record<string, number[]> = {};
  await compactDatabase(
    path,
    step =>
      (...sizes) =>
        (last[step] = sizes.map(bytes => Math.round(bytes / MIB))),
  );
  expect(last).toEqual({ checked: [2, 2], copied: [2, 2], verified: [2, 2] });
});
