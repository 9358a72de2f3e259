import { expect } from 'vitest';
import type { KvReader } from '../../../../../../src/storage/kv/engine/engine.js';
import { SERVICE } from '../../../../../../src/storage/kv/keys.js';
import { type Coprocessor, wholeService } from '../../../../../../src/storage/kv/kv.js';
import { MapCoprocessor } from '../../../../../../src/storage/kv/map/map.js';
import { encodeDelete, encodePut, mapKey } from '../../../../../../src/storage/kv/map/map-codec.js';

/** A command, and a key of the range that it is for. */
export interface Asked {
  readonly key: Uint8Array;
  readonly body: Uint8Array;
}

/** Describes one service's commands for a scenario with a split and a merge, and the expected result. */
export interface Subject {
  readonly name: string;
  readonly service: number;
  readonly coprocessor: (range: number) => Coprocessor;
  /** In either half. */
  readonly low: Uint8Array;
  readonly high: Uint8Array;
  readonly splitKey: Uint8Array;
  /** The commands of the scenario's three parts: before the split, between split and merge, and after the merge. */
  asked(part: number, reader: KvReader): readonly Asked[];
  /** Describes an entry in a way that does not depend on where its range was split. */
  told(key: Uint8Array, value: Uint8Array, reader: KvReader): string;
  /** Checks that the range's counters match its contents. */
  check(coprocessor: Coprocessor, reader: KvReader): void;
}

const TENANTS = ['acme', 'beta', 'yoyo', 'zeta'];

function entry(key: Uint8Array, value: Uint8Array): string {
  return `${Buffer.from(key).toString('latin1')}=${Buffer.from(value).toString('latin1')}`;
}

/** Count and bytes of the entries that `isCounted`. */
function countOf(service: number, reader: KvReader, isCounted = (_: Uint8Array) => true) {
  const { start, end } = wholeService(service);
  const counted = { entries: 0, bytes: 0 };
  reader.scan(start, end, (key, value) => {
    if (!isCounted(key)) return true;
    counted.entries++;
    counted.bytes += key.length + value.length;
    return true;
  });
  return counted;
}

const map: Subject = {
  name: 'map',
  service: SERVICE.MAP,
  coprocessor: range => new MapCoprocessor(range),
  low: mapKey('acme'),
  high: mapKey('zeta'),
  splitKey: mapKey('m'),
  asked(part) {
    const value = Buffer.from(`of ${part}`);
    const puts = TENANTS.flatMap(name => [`${name}/${part}`, `${name}/always`]).map(key => ({
      key: mapKey(key),
      body: encodePut({ key, value, nowMs: part }),
    }));
    if (part === 0) return puts;
    const gone = TENANTS.slice(1, 3).map(name => `${name}/${part - 1}`);
    return [...puts, ...gone.map(key => ({ key: mapKey(key), body: encodeDelete({ key, nowMs: part }) }))];
  },
  // Revisions are counted per range, so they depend on how it was split.
  told: (key, value) => entry(key, value.subarray(3)),
  check(coprocessor, reader) {
    const { entries, bytes, revision } = coprocessor as MapCoprocessor;
    expect({ entries, bytes }).toEqual(countOf(SERVICE.MAP, reader));
    // Revisions count up before the split, then in each half separately, and after the merge from the greater one.
    expect(revision).toBe(8 + 4 + 8);
  },
};

export const SUBJECTS: readonly Subject[] = [map];
