/** In a cluster, a topic's first status can reach a subscriber before the replica that fills the node's filter of statuses. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { HostTarget } from '../../../../../src/broker/mqtt/message/receivers.js';
import { ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { WANTS } from '../../../../../src/common/contract/interest.js';
import { SET_BY, writeRetain } from '../../../../../src/common/contract/retain.js';
import { DEFAULT_TENANT } from '../../../../../src/common/plugin/plugin.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import { B, openPair, setReceivers } from '../../../../support/unit/broker/mqtt/two-nodes.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';

const RETAINED = { retain: true };
const WILL = { topic: 'state', payload: 'offline', retain: true };

// The two nodes have separate stores, so that of `b` lags until `catchUp`.
let a, b, carry, panel;
beforeEach(() => {
  ({ a, b, carry } = openPair({ b: { shards: 2 } }));
  b.advance(100);
  panel = a.connect();
  panel.publish('state', 'known');
  setReceivers(a, 'state', { hosts: [new HostTarget(B, WANTS.LIVE)] });
});
afterEach(() => {
  for (const broker of [a, b]) broker.close();
});

function catchUp(): void {
  const { wallMs } = b;
  const fence = { stamp: { connectedMs: wallMs, client: 1, nonce: 1 }, setBy: SET_BY.CLIENT, sentMs: wallMs };
  const status = message('state', 'online', { qos: 0, retain: true, publishedAtMs: wallMs });
  const frame = new ByteWriter().u8(OP.RETAIN_SET).u32(0);
  writeRetain(frame, DEFAULT_TENANT, status, 0, undefined, fence);
  b.store.handle(1, frame.bytes, 0, frame.length);
  b.mesh.schedule(b.storePeer);
  b.pump();
}

function subscribe(options = {}) {
  const subscriber = b.connect({ shard: 1, ...options });
  subscriber.subscribe('state', { qos: 1 });
  return subscriber;
}

function sendCommand(options = {}): void {
  panel.publish('state', 'command', { ...RETAINED, ...options });
  carry();
}

it('a status from another node is repeated behind an ordinary message that it has passed', () => {
  const subscriber = subscribe();
  a.connect({ will: WILL }).publish('state', 'online', RETAINED);
  sendCommand();
  catchUp();
  b.advance(2000);
  expect(subscriber.payloads()).toEqual(['online', 'command', 'online']);
});

it.each([
  ['has a stored queue', () => subscribe({ expiry: 100 })],
  [
    'is on a node that counts a new snapshot',
    () => {
      const subscriber = subscribe();
      const [range] = b.store.retain.proposer.coprocessors;
      range.reset(wholeService(SERVICE.RETAINED), b.engine);
      return subscriber;
    },
  ],
  [
    'has had a partial lookup',
    () => {
      vi.spyOn(b.store.writeBarrier, 'after').mockImplementationOnce(done => done('timed-out'));
      return subscribe();
    },
  ],
])('an ordinary message is checked if its subscriber %s', (_, open) => {
  const subscriber = open();
  sendCommand();
  expect(subscriber.payloads()).toEqual(['command']);
  catchUp();
  b.advance(2000);
  expect(subscriber.payloads()).toEqual(['online']);
});

it.each([{}, { properties: { messageExpiryInterval: 60 } }])('any other one costs no lookup: %o', options => {
  const subscriber = subscribe();
  b.asked.clear();
  sendCommand(options);
  b.advance(2000);
  expect([subscriber.payloads(), b.asked.get(OP.RETAIN_LOOKUP)]).toEqual([['command'], undefined]);
});
