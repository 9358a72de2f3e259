import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Message, Packet } from '../../../../../src/cluster/underlay/message.js';
import { decodePacket, encodePacket } from '../../../../../src/cluster/underlay/wire/codec.js';
import {
  decodeHostRecord,
  encodeHostRecord,
  INCARNATION_MAX,
} from '../../../../../src/cluster/underlay/wire/codec-parts.js';
import { cases } from '../../../../support/seed.js';
import { hostRecord, packet } from '../../../../support/unit/cluster/underlay/wire/arbitrary-packet.js';

const header = { environment: 1, from: 2, incarnation: 3, hlc: 4, wallMs: 5 };
const sample: Packet = {
  ...header,
  messages: [
    { kind: 'ping', sequence: 7, target: 2 ** 53 - 1, suspected: 0 },
    { kind: 'suspect', id: 9, incarnation: 1, by: 10 },
  ],
};

describe('packets', () => {
  it('come out as they went in', async () => {
    await fc.assert(
      fc.property(packet, sent => {
        expect(decodePacket(encodePacket(sent))).toEqual(sent);
      }),
      { numRuns: cases(100) },
    );
  });

  it('belong to nobody else', () => {
    const bytes = encodePacket(sample);
    const again = encodePacket(sample);
    expect(again.buffer).not.toBe(bytes.buffer);
    const payload: Message = { kind: 'payload', channel: 'c', bytes: new Uint8Array([1, 2, 3]) };
    const carrier = encodePacket({ ...header, messages: [payload] });
    const decoded = decodePacket(carrier);
    carrier.fill(0);
    expect(decoded?.messages).toEqual([payload]);
  });

  it('are read at any place in a larger buffer', () => {
    const bytes = encodePacket(sample);
    for (let shift = 0; shift < 8; shift++) {
      const pool = new Uint8Array(bytes.length + 16).fill(0xff);
      pool.set(bytes, shift);
      expect(decodePacket(pool.subarray(shift, shift + bytes.length))).toEqual(sample);
    }
  });

  it('hold the largest number where a number is too large', () => {
    const decoded = decodePacket(
      encodePacket({
        ...header,
        incarnation: 2 ** 40,
        messages: [{ kind: 'ping', sequence: 2 ** 40, target: 1, suspected: 2 ** 40 }],
      }),
    );
    expect(decoded).toMatchObject({
      incarnation: INCARNATION_MAX,
      messages: [{ sequence: 2 ** 32 - 1, suspected: INCARNATION_MAX }],
    });
  });

  it('carry ids and clocks below 2^53 only', () => {
    const refused = [
      { ...sample, from: 0 },
      { ...sample, from: -1 },
      { ...sample, from: 1.5 },
      { ...sample, from: 2 ** 53 },
      { ...sample, hlc: Number.NaN },
      { ...sample, wallMs: Number.POSITIVE_INFINITY },
      { ...sample, messages: [{ kind: 'suspect', id: 0, incarnation: 0, by: 1 }] },
      { ...sample, messages: [{ kind: 'crdt', map: '', message: { kind: 'ack', seq: 0 } }] },
    ] as Packet[];
    for (const sent of refused) expect(decodePacket(encodePacket(sent))).toBeUndefined();
  });
});

describe('host records', () => {
  it('of impossible times stay readable', () => {
    const record = {
      id: 1,
      incarnation: 2 ** 40,
      name: '',
      address: '',
      version: '',
      startedMs: 2 ** 60,
      agents: [],
    };
    const { startedMs, incarnation } = decodeHostRecord(encodeHostRecord(record))!;
    expect([startedMs, incarnation]).toEqual([Number.MAX_SAFE_INTEGER, INCARNATION_MAX]);
  });

  it('come out as they went in', async () => {
    await fc.assert(
      fc.property(hostRecord, record => {
        expect(decodeHostRecord(encodeHostRecord(record))).toEqual(record);
      }),
    );
  });

  it('are undefined for other bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 100 }), bytes => {
        const record = decodeHostRecord(bytes);
        expect(record === undefined || record.id >= 1).toBe(true);
      }),
      { numRuns: cases(200) },
    );
    expect(decodeHostRecord(new Uint8Array(0))).toBeUndefined();
  });
});
