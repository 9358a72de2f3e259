import { tmpdir } from 'node:os';
import { describe, expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { CounterBlock, STORE_FULL } from '../../../../../src/common/base/metrics.js';
import { DISK_FULL, OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { DiskGuard } from '../../../../../src/storage/store/io/disk-guard.js';
import {
  attachRequest,
  insertRequest,
  subscribeRequest,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';
import { batchRequest, setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';

describe('a store whose disk is nearly full', () => {
  it('refuses new messages, admits other requests, and recovers when space is freed', () => {
    const counters = new CounterBlock();
    const answers: number[][] = [];
    const send = (_peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
      answers.push([...bytes.subarray(start, end)]);
      return true;
    };
    let free = 100;
    const guard = new DiskGuard({ freeBytes: () => free }, tmpdir(), counters, { send });
    const refuses = (op: number, write: (writer: ByteWriter) => void): boolean => {
      const frame = new ByteWriter().u8(op).u32(7);
      write(frame);
      return guard.refuses(1, frame.bytes, 0, frame.length);
    };
    const asked = () => [
      refuses(OP.INBOX_INSERT, insertRequest(message('t', 'x'))),
      refuses(OP.RETAIN_SET, setRequest('t', 'x')),
      refuses(OP.RETAIN_BATCH, batchRequest(setRequest('t', 'x'), setRequest('u', 'x'))),
      refuses(OP.RETAIN_BATCH, batchRequest(setRequest('t', ''), setRequest('u', ''))),
      refuses(OP.RETAIN_SET, setRequest('t', '')),
      refuses(OP.INBOX_ATTACH, attachRequest({ clientId: 'c' })),
      refuses(OP.INBOX_SUBSCRIBE, subscribeRequest(1, to('t'))),
    ];
    expect(asked()).toEqual([true, true, true, false, false, false, false]);
    expect(answers).toEqual(
      Array.from({ length: 3 }, () => [OP.REPLY, 7, 0, 0, 0, STATUS.UNAVAILABLE, DISK_FULL]),
    );
    expect(counters.values[STORE_FULL]).toBe(1);
    free = 2 ** 50;
    // The guard checks again at once, because the requests were large compared with the last free space.
    guard.check(0);
    expect(asked()).toEqual([false, false, false, false, false, false, false]);
    expect(counters.values[STORE_FULL]).toBe(0);
    // A failed transaction outweighs the reported free space.
    guard.check(1);
    expect(asked()[0]).toBe(true);
  });
});

it('the spare space is current after a small request has taken much of the disk', () => {
  let free = 2 ** 50;
  const guard = new DiskGuard({ freeBytes: () => free }, tmpdir(), new CounterBlock(), { send: () => true });
  const before = guard.spareBytes();
  guard.refuses(1, Buffer.of(OP.INBOX_INSERT), 0, 1);
  free -= 2 ** 30;
  guard.check(0);
  expect(before - guard.spareBytes()).toBe(2 ** 30);
});
