import { expect, it } from 'vitest';
import { saveLogin } from '../../src/auth/saved-login.js';
import { ByteReader, ByteWriter } from '../../src/base/bytes.js';
import { Message } from '../../src/contract/message.js';
import { readStoredWill, type StampPlace, stampOfWill, writeStoredWill } from '../../src/contract/will.js';
import type { Identity } from '../../src/plugin/plugin.js';

const STAMP = { connectedMs: 1_700_000_000_000, client: 5, nonce: 6 };
const GRANT = { link: 'link', source: 'source', peer: { remoteAddress: '::1', commonName: '' } };

/** Writes a retained will of a client with this identity, and reads it again. */
function stored(fields: Partial<Identity>, place: StampPlace): ReturnType<typeof readStoredWill> {
  const identity = { tenant: 't', user: 'u', clientId: 'c', attributes: {}, ...fields };
  const login = saveLogin(identity, { topic: 'status', qos: 1, retain: true });
  const origin = { clientId: 'c', user: 'u', address: '::1', listener: 'tcp', login };
  const message = Object.assign(new Message(), { topic: Buffer.from('status'), retain: true });
  const writer = new ByteWriter(64);
  writeStoredWill(writer, { message, origin, stamp: STAMP }, place);
  return readStoredWill(new ByteReader(writer.view()));
}

// The texts are those that release 0.10.0 writes.
it.each([
  { client: 'without attributes', fields: {}, login: '{"attributes":{},"stamp":[1700000000000,5,6]}' },
  {
    client: 'with attributes that resemble a grant',
    fields: { attributes: { a: ',"grant":{', grant: '{' } },
    login: '{"attributes":{"a":",\\"grant\\":{","grant":"{"},"stamp":[1700000000000,5,6]}',
  },
  {
    client: 'with a grant',
    fields: { grant: GRANT },
    login:
      '{"attributes":{},"stamp":[1700000000000,5,6],"grant":{"link":"link","peer":{"remoteAddress":"::1","commonName":""}}}',
  },
])('a standalone node keeps the stamp inside the login of a client $client', ({ fields, login }) => {
  const will = stored(fields, 'in-login');
  expect(will).toMatchObject({ origin: { login }, stamp: null });
  expect(stampOfWill(will)).toEqual(STAMP);
});

it('a login that cannot be saved carries no stamp', () => {
  const will = stored({ attributes: { groups: {} as never } }, 'in-login');
  expect([will.origin?.login, stampOfWill(will)]).toEqual(['null', null]);
});

it('a stamp after the origin leaves the login unchanged', () => {
  expect(stored({}, 'after-origin')).toMatchObject({ origin: { login: '' }, stamp: STAMP });
});
