import { expect, it } from 'vitest';
import type { Client } from '../../../../../src/common/clients/clients.js';
import { clientsText } from '../../../../../src/program/cli/tables/clients.js';

it.each([
  ['lamp', true, 'connected'],
  ['$bridge/cloud', true, 'internal'],
  ['$bridge/removed', false, 'disconnected'],
])('the list shows %s, whose connected is %s, as %s', (clientId, connected, state) => {
  const client = {
    tenant: 'default',
    clientId,
    connected,
    subscriptionCount: 0,
    queuedMessages: 0,
  } as Client;
  expect(clientsText([client], '').split('\n')[1]!.split(/ +/)).toContain(state);
});

it('the list has the unread bytes of a client that is behind', () => {
  const connection = { node: 'a', address: '10.0.0.7', delayMs: 58_000, unsentBytes: 5_000_000 };
  const client = { tenant: 'default', clientId: 'viewer', connected: true, queuedMessages: 0, connection };
  expect(clientsText([client as Client], '')).toMatch(/DELAY +UNREAD BYTES\n.* 58 s +5000000$/);
});
