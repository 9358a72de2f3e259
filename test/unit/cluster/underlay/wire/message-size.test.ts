import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Entry, entryBytes } from '../../../../../src/cluster/crdt/message.js';
import type { Message } from '../../../../../src/cluster/underlay/message.js';
import { encodePacket } from '../../../../../src/cluster/underlay/wire/codec.js';
import { messageBytes, PACKET_BYTES } from '../../../../../src/cluster/underlay/wire/message-size.js';
import { cases } from '../../../../support/seed.js';
import { entry, message } from '../../../../support/unit/cluster/underlay/wire/arbitrary-packet.js';

const keySpaces = [1, 2, 3].map(name => ({ name, keySpaceId: 2 ** 52, isWritten: true }));
const claim = { store: 2 ** 52, keySpaces, hasYielded: false };
const header = { environment: 1e9, from: 2 ** 52, incarnation: 3, hlc: 2 ** 52, wallMs: 1.7e12, claim };
const SEAL_BYTES = 34;
const emptyEntry: Entry = { key: '', replica: 1, counter: 1, value: new Uint8Array(0) };

function repairOf(entry: Entry, count: number): Message {
  const entries = Array(count).fill(entry);
  return { kind: 'crdt', map: '', message: { kind: 'repair', entries, dropped: [], wanted: [] } };
}

describe('the size of a message, estimated', () => {
  it('is near the truth for a packet of one', async () => {
    await fc.assert(
      fc.property(message, sent => {
        const bytes = encodePacket({ ...header, messages: [sent] }).length + SEAL_BYTES;
        const over = PACKET_BYTES + messageBytes(sent) - bytes;
        expect(over).toBeGreaterThan(-50);
        expect(over).toBeLessThan(90);
      }),
      { numRuns: cases(100), examples: [[repairOf(emptyEntry, 1)], [repairOf(emptyEntry, 5)]] },
    );
  });

  it('is not far below the truth for many of a kind', async () => {
    await fc.assert(
      fc.property(message, sent => {
        const messages = Array.from({ length: 20 }, () => sent);
        const bytes = encodePacket({ ...header, messages }).length + SEAL_BYTES;
        expect(PACKET_BYTES + 20 * messageBytes(sent)).toBeGreaterThan(bytes * 0.9);
      }),
      { numRuns: cases(100) },
    );
  });
});

describe('the size of an entry of a CRDT, estimated', () => {
  it('is at most 4 bytes too high, and never too low', async () => {
    await fc.assert(
      fc.property(entry, sent => {
        const bytesOf = (count: number) =>
          encodePacket({ ...header, messages: [repairOf(sent, count)] }).length;
        // The first entries also write the tables of field offsets, which the later ones share.
        const over = entryBytes(sent) - (bytesOf(20) - bytesOf(10)) / 10;
        expect(over).toBeGreaterThanOrEqual(0);
        expect(over).toBeLessThanOrEqual(4);
      }),
      { numRuns: cases(100), examples: [[emptyEntry], [{ ...emptyEntry, key: '温度'.repeat(20) }]] },
    );
  });
});
