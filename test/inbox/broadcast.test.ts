import { expect, it } from 'vitest';
import { OP } from '../../src/contract/contract.js';
import { message, StoreHarness } from '../kv/store-harness.js';
import { attach, insertRequest, pull, pushed, subscribe, to } from './inbox-calls.js';

const MIB = 2 ** 20;

function connect(store: StoreHarness, clientId: string): number {
  const { attachment } = attach(store, { clientId });
  subscribe(store, attachment, to('firmware'));
  pull(store, attachment, 1, 1000);
  return attachment;
}

it.each([
  [1, 200_000],
  [50, 4000],
])('pushes %i x %i bytes for a fleet in bounded turns, and nothing into a full ring', (count, bytes) => {
  const store = new StoreHarness();
  for (let at = 0; at < 30; at++) connect(store, `device-${at}`);
  const sentBytes = () => store.sent.reduce((sum, { body }) => sum + body.length, 0);
  for (let left = count; left > 0; left--)
    store.ask(2, OP.INBOX_INSERT, insertRequest(message('firmware', 'x'.repeat(bytes))));
  while (sentBytes() < bytes) store.turn();
  store.congestedPeers.add(1);
  store.settle();
  expect(sentBytes()).toBeLessThan(2 * MIB);
  store.congestedPeers.clear();
  store.settle();
  expect(pushed(store)).toHaveLength(30 * count);
});
