import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { encodePacket } from '../../../src/underlay/wire/codec.js';
import { messageBytes, PACKET_BYTES } from '../../../src/underlay/wire/message-size.js';
import { cases } from '../../seed.js';
import { message } from './arbitrary-packet.js';

const keySpaces = [1, 2, 3].map(name => ({ name, genesis: 2 ** 52, isWritten: true }));
const claim = { store: 2 ** 52, keySpaces, hasYielded: false };
const header = { environment: 1e9, from: 2 ** 52, incarnation: 3, hlc: 2 ** 52, wallMs: 1.7e12, claim };
const SEAL_BYTES = 34;

describe('the size of a message, estimated', () => {
  it('is near the truth for a packet of one', () => {
    fc.assert(
      fc.property(message, sent => {
        const bytes = encodePacket({ ...header, messages: [sent] }).length + SEAL_BYTES;
        const over = PACKET_BYTES + messageBytes(sent) - bytes;
        expect(over).toBeGreaterThan(-50);
        expect(over).toBeLessThan(90);
      }),
      { numRuns: cases(100) },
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
