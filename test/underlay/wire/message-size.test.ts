import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Message } from '../../../src/underlay/message.js';
import { encodePacket } from '../../../src/underlay/wire/codec.js';
import { messageBytes, PACKET_BYTES } from '../../../src/underlay/wire/message-size.js';
import { cases } from '../../seed.js';
import { message } from './arbitrary-packet.js';

const keySpaces = [1, 2, 3].map(name => ({ name, genesis: 2 ** 52, isWritten: true }));
const claim = { store: 2 ** 52, keySpaces, hasYielded: false };
const header = { environment: 1e9, from: 2 ** 52, incarnation: 3, hlc: 2 ** 52, wallMs: 1.7e12, claim };
const SEAL_BYTES = 34;
/** The estimate counts 56 bytes for an entry of a CRDT. One with an empty key and an empty value takes only 28. */
const ENTRY_ERROR_BYTES = 28;
const entry = { key: '', replica: 1, counter: 1, value: new Uint8Array(0) };
const withEmptyEntries: Message[] = [1, 5].map(count => ({
  kind: 'crdt',
  map: '',
  message: { kind: 'repair', entries: Array(count).fill(entry), dropped: [], wanted: [] },
}));

describe('the size of a message, estimated', () => {
  it('is near the truth for a packet of one', () => {
    fc.assert(
      fc.property(message, sent => {
        const bytes = encodePacket({ ...header, messages: [sent] }).length + SEAL_BYTES;
        const over = PACKET_BYTES + messageBytes(sent) - bytes;
        expect(over).toBeGreaterThan(-50);
        const entries = sent.kind === 'crdt' && 'entries' in sent.message ? sent.message.entries.length : 0;
        expect(over).toBeLessThan(90 + entries * ENTRY_ERROR_BYTES);
      }),
      { numRuns: cases(100), examples: withEmptyEntries.map((sent): [Message] => [sent]) },
    );
  });

  it('is not far below the truth for many of a kind', () => {
    fc.assert(
      fc.property(message, sent => {
        const messages = Array.from({ length: 20 }, () => sent);
        const bytes = encodePacket({ ...header, messages }).length + SEAL_BYTES;
        expect(PACKET_BYTES + 20 * messageBytes(sent)).toBeGreaterThan(bytes * 0.9);
      }),
      { numRuns: cases(100) },
    );
  });
});
