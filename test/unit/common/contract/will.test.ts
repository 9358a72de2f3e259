import { expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { Message } from '../../../../src/common/contract/message.js';
import { readStoredWill, stampOfWill, writeStoredWill } from '../../../../src/common/contract/will.js';

const STAMP = { connectedMs: 1_700_000_000_000, client: 5, nonce: 6 };

/** Writes a retained will, and reads it again. */
function stored(login: string, stamp: typeof STAMP | null): ReturnType<typeof readStoredWill> {
  const origin = { clientId: 'c', user: 'u', address: '::1', listener: 'tcp', login };
  const message = Object.assign(new Message(), { topic: Buffer.from('status'), retain: true });
  const writer = new ByteWriter(64);
  writeStoredWill(writer, { message, origin, stamp });
  return readStoredWill(new ByteReader(writer.view()));
}

it.each([
  '{"attributes":{},"stamp":[1700000000000,5,6]}',
  '{"attributes":{},"stamp":[1700000000000,5,6],"grant":{"link":"link","peer":{"remoteAddress":"::1","commonName":""}}}',
])('finds the stamp that a standalone node of 0.11.0 has stored in the login %s', login => {
  expect(stampOfWill(stored(login, null))).toEqual(STAMP);
});

it.each(['', 'null'])('finds the stamp behind the login "%s", and none within it', login => {
  expect([stampOfWill(stored(login, STAMP)), stampOfWill(stored(login, null))]).toEqual([STAMP, null]);
});
