import { expect, it, vi } from 'vitest';
import { changeSession } from '../../../../../src/admin/ops/clients/steering.js';

const CLIENT = { tenant: 'default', clientId: 'leaving' };

/** Returns a context in which the client is described as connected, and has left when the change arrives. */
function withLeavingClient() {
  const described = { ...CLIENT, live: { connection: { node: 'a' } }, stored: { isAttached: true } };
  return {
    silent: [],
    requestAll: async question => [question === 'describe' ? { items: [described] } : null],
    requestAny: vi.fn(async () => ({ kind: 'ok', value: [] })),
  };
}

it('ends the stored session of a client that disconnects meanwhile, as the runner of a deleted queue does', async () => {
  const context = withLeavingClient();
  await changeSession(context, CLIENT, { kind: 'end' });
  expect(context.requestAny.mock.calls).toEqual([['changeStored', { ...CLIENT, change: { kind: 'end' } }]]);
});

it('refuses another change of that session, because its expiry and its will are not known yet', async () => {
  const changing = changeSession(withLeavingClient(), CLIENT, { kind: 'unsubscribe', filters: ['a'] });
  await expect(changing).rejects.toMatchObject({ kind: 'conflict' });
});
