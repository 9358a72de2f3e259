import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { encodeRecord, readLog } from '../../../../src/storage/kv/engine/redo-record.js';

const id = Buffer.from('an-id-42');

function record(number: number, flushed: number, commit = 7): Buffer {
  return Buffer.from(encodeRecord(new ByteWriter(), { id, commit, number, flushed }, Uint8Array.of(number)));
}

function read(...parts: Buffer[]) {
  const { records, damage } = readLog(Buffer.concat(parts), id, 7);
  return { replayed: records.map(({ changes }) => changes[0]), damage };
}

describe('a redo log', () => {
  it('replays the records of its commit, between the remains of earlier ones', () => {
    const parts = [record(0, 0), record(1, 0, 6).subarray(0, 20), record(1, 1), record(2, 2, 6), id];
    expect(read(...parts)).toEqual({ replayed: [0, 1] });
  });

  it('ends at a record with any altered byte, which is damage only if a later record names it as flushed', () => {
    for (const at of record(1, 1).keys()) {
      const altered = record(1, 1);
      altered[at]! ^= 1;
      expect(read(record(0, 0), altered, record(2, 1), id)).toEqual({ replayed: [0] });
      expect(read(record(0, 0), altered, record(2, 2), record(4, 2), id)).toEqual({
        replayed: [0, 2],
        damage: 'it lacks 1 of 2 flushed records',
      });
    }
  });

  it('may have a long stretch of zeros only if release 0.5.0 has written it', () => {
    expect(read(record(0, 0), Buffer.alloc(2 ** 20), id)).toEqual({ replayed: [0] });
    expect(read(record(0, 0), Buffer.alloc(2 ** 20), id, id).damage).toContain('erased');
  });

  it('is damaged if it is empty, cut short, or newer than its data file', () => {
    expect(read().damage).toContain('missing');
    expect(read(record(0, 0)).damage).toContain('cut short');
    expect(read(record(0, 0, 8), id).damage).toContain('newer');
  });
});
