import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { NO_BYTES } from '../../../../../src/common/base/bytes.js';
import {
  BY_KEY,
  BY_TENANT,
  type EntrySizer,
  type Grouping,
  KeySample,
} from '../../../../../src/storage/kv/coprocessor/key-sample.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { type Boundary, type RangeHints, wholeService } from '../../../../../src/storage/kv/kv.js';

const WHOLE = wholeService(SERVICE.MAP);

function keyOf(text: string): Uint8Array {
  return Buffer.from(`m${text}`);
}

/** A key sample together with the engine that holds its entries. */
class Sampled {
  readonly engine = new MemoryEngine();
  readonly sample: KeySample;

  constructor(groupings: readonly Grouping[] = [BY_KEY], boundary: Boundary = WHOLE, sizer?: EntrySizer) {
    this.sample = new KeySample(groupings, sizer);
    this.sample.reset(boundary);
  }

  put(entries: Iterable<readonly [string, number]>): void {
    this.change(writer => {
      for (const [name, bytes] of entries) {
        const key = keyOf(name);
        this.sample.put(key, key.length + bytes);
        writer.put(key, new Uint8Array(bytes));
      }
    });
  }

  remove(keys: Iterable<string>): void {
    this.change(writer => {
      for (const key of keys) {
        this.sample.remove(keyOf(key));
        writer.remove(keyOf(key));
      }
    });
  }

  private change(work: Parameters<MemoryEngine['write']>[0]): void {
    this.engine.write(work, () => undefined);
  }

  hints(): RangeHints {
    return this.sample.hints(this.engine);
  }

  /** Polls the hints until they stop changing. */
  settled(): RangeHints {
    let last = this.hints();
    for (let asked = 0; ; asked++) {
      expect(asked).toBeLessThan(1000);
      const next = this.hints();
      if (next === last) return next;
      last = next;
    }
  }

  /** Returns the fraction of all bytes that lies below the key. */
  fractionBelow(key: Uint8Array): number {
    let below = 0;
    let all = 0;
    this.engine.scan(WHOLE.start, WHOLE.end, (at, value) => {
      const bytes = at.length + value.length;
      all += bytes;
      if (Buffer.compare(at, key) < 0) below += bytes;
      return true;
    });
    return below / all;
  }

  get bytes(): number {
    let bytes = 0;
    this.engine.scan(WHOLE.start, WHOLE.end, (key, value) => {
      bytes += key.length + value.length;
      return true;
    });
    return bytes;
  }
}

function numbered(count: number, prefix = 'device/'): [string, number][] {
  return Array.from({ length: count }, (_, at) => [`${prefix}${String(at).padStart(6, '0')}/state`, 20]);
}

function expectFair(sampled: Sampled, { bytes, splitKey }: RangeHints): void {
  expect(bytes / sampled.bytes).toBeGreaterThan(0.7);
  expect(bytes / sampled.bytes).toBeLessThan(1.4);
  expect(sampled.fractionBelow(splitKey)).toBeGreaterThan(0.33);
  expect(sampled.fractionBelow(splitKey)).toBeLessThan(0.67);
}

describe('a sample of keys', () => {
  it('is exact while there are few keys', async () => {
    const key = fc.string({ minLength: 1, maxLength: 4, unit: fc.constantFrom('a', 'b', 'c') });
    const step = fc.tuple(fc.boolean(), key, fc.nat(50));
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 100 }), steps => {
        const sampled = new Sampled();
        for (const [isPut, name, bytes] of steps) {
          if (isPut) sampled.put([[name, bytes]]);
          else sampled.remove([name]);
          expect(sampled.hints().bytes).toBe(sampled.bytes);
        }
        const { splitKey } = sampled.settled();
        if (splitKey.length === 0) return;
        expect(sampled.engine.get(splitKey)).toBeDefined();
        expect(Math.abs(sampled.fractionBelow(splitKey) - 0.5)).toBeLessThanOrEqual(0.375);
      }),
    );
  });

  it('estimates the middle and the size of many keys, across overwrites and removals', {
    tags: 'long',
  }, () => {
    const sampled = new Sampled();
    sampled.put(numbered(30_000));
    expectFair(sampled, sampled.settled());
    sampled.put(numbered(10_000).map(([key]) => [key, 100]));
    expectFair(sampled, sampled.settled());
    sampled.remove(numbered(20_000).map(([key]) => key));
    const hints = sampled.settled();
    expectFair(sampled, hints);
    expect(Buffer.from(hints.splitKey).toString() > 'mdevice/020000').toBe(true);
  });

  it('scans existing entries gradually while new ones are written', () => {
    const sampled = new Sampled();
    sampled.put(numbered(5000));
    const bytes = sampled.bytes;
    sampled.sample.reset(WHOLE);
    expect(sampled.hints().splitKey.length).toBe(0);
    expect(sampled.hints().bytes).toBeLessThan(bytes / 2);
    sampled.put(numbered(5000, 'zebra/'));
    sampled.remove(numbered(1000).map(([key]) => key));
    expectFair(sampled, sampled.settled());
  });

  it('proposes no split whose smaller side would be too small', () => {
    const one = new Sampled();
    one.put([['a', 1000], ...numbered(3)]);
    expect(one.settled().splitKey.length).toBe(0);
    const tenants = new Sampled([BY_TENANT]);
    tenants.put(numbered(100, 'one\0t'));
    tenants.put(numbered(5, 'two\0t'));
    expect(tenants.settled().splitKey.length).toBe(0);
    tenants.put(numbered(50, 'two\0t'));
    expect(Buffer.from(tenants.settled().splitKey).toString()).toBe('mtwo\0');
  });

  it('takes a finer grouping where the coarse one is bad, and never the beginning of the range', () => {
    const sampled = new Sampled([BY_TENANT, BY_KEY], { start: keyOf('one\0t'), end: WHOLE.end });
    sampled.put(numbered(100, 'one\0t'));
    sampled.put(numbered(20, 'two\0t'));
    expectFair(sampled, sampled.settled());
    sampled.put(numbered(80, 'two\0t'));
    expect(Buffer.from(sampled.settled().splitKey).toString()).toBe('mtwo\0');
    const upper = new Sampled([BY_TENANT], { start: keyOf('two\0'), end: WHOLE.end });
    upper.put(numbered(20, 'two\0t'));
    expect(upper.settled().splitKey.length).toBe(0);
  });

  it('leaves out keys that are too long', () => {
    const sampled = new Sampled();
    sampled.put([['a'.repeat(5000), 1]]);
    expect(sampled.settled().bytes).toBe(0);
  });

  it('scans the sampled entries and skips those between them', () => {
    const sampled = new Sampled([BY_KEY], WHOLE, {
      sizeOf: (key, value) => (key[1] === 0x62 ? key.length + value.length : -1),
      next: key => keyOf(key[1]! < 0x62 ? 'b' : 'd'),
    });
    sampled.put([...numbered(3000, 'a/'), ...numbered(30, 'c/')]);
    sampled.sample.reset(WHOLE);
    expect(sampled.settled()).toMatchObject({ bytes: 0, splitKey: NO_BYTES });
    const few = numbered(10, 'b/');
    sampled.put(few);
    sampled.sample.reset(WHOLE);
    // One call suffices: the scan seeks to the first sampled entry, and from the last one to the end.
    const { bytes, splitKey } = sampled.hints();
    expect([bytes, Buffer.from(splitKey).toString()]).toEqual([10 * 35, 'mb/000005/state']);
  });
});
