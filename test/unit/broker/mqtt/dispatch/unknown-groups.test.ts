/** A match thread has started, and no range has told it of its stored subscriptions yet. */

import { afterEach, beforeEach, expect, it } from 'vitest';
import { ClassTable } from '../../../../../src/broker/routes/classes.js';
import { ALL_SESSIONS, OWN_NODE } from '../../../../../src/broker/routes/range-sets.js';
import { StoredSubscriptions } from '../../../../../src/broker/routes/stored.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { TIMINGS } from '../../../../../src/common/base/timings.js';
import { ChangesWriter, PLACE } from '../../../../../src/common/contract/interest.js';
import { writeRangeSetId } from '../../../../../src/common/contract/range-sets.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const QUOTA_EXCEEDED = 0x97;
const WORKER = { clientId: 'worker', version: 4, clean: false } as const;
let broker: Broker;
let announce: () => void;

beforeEach(() => {
  broker = new Broker({ isInCluster: true });
  const worker = broker.connect(WORKER);
  worker.subscribe('$share/crew/orders/#', { qos: 2 });
  worker.socket.cut();
  broker.pump();
});
afterEach(() => broker.close());

/** Replaces the match thread, and holds the announcements of the ranges back until `announce`. The store still works. */
function forgetRanges(): void {
  broker.kill(broker.matchPeer);
  broker.hold(broker.storePeer);
  const { store } = broker;
  const { peerLost } = store;
  store.peerLost = () => undefined;
  broker.replace(broker.matchPeer);
  store.peerLost = peerLost;
  broker.release(broker.storePeer);
  announce = () => {
    store.peerLost(broker.matchPeer);
    broker.advance(200);
  };
}

function send(client: TestClient, payloads: string, qos: 0 | 1 | 2): void {
  for (const payload of payloads) client.sendPublish('orders/new', payload, { qos });
  broker.pump();
}

it.each([
  [4, 1, true],
  [5, 1, true],
  [4, 2, false],
  [5, 2, true],
] as const)(
  'MQTT %i, QoS %i, clean %s: an offline group gets all that is acknowledged',
  (version, qos, clean) => {
    const device = broker.connect({ version, clean });
    const reader = broker.connect();
    reader.subscribe('orders/#');
    forgetRanges();
    send(device, 'abc', qos);
    send(device, 'd', 0);
    expect(reader.receive().join('')).toBe('abcd');
    device.expectNothing();
    announce();
    send(device, 'e', qos);
    for (let left = 4; left > 0; left--)
      expect(device.take(qos === 1 ? 'puback' : 'pubrec').reasonCode ?? 0).toBe(0);
    expect(broker.connect(WORKER).receive().join('')).toBe('abce');
  },
);

it('MQTT 5 is refused after the time for a majority, and MQTT 3 goes on waiting', () => {
  const [modern, old] = [broker.connect({ version: 5 }), broker.connect({ version: 4 })];
  forgetRanges();
  send(modern, 'm', 1);
  send(old, 'o', 1);
  broker.advance(TIMINGS.refuseAfterMs + 500);
  expect(modern.take('puback').reasonCode).toBe(QUOTA_EXCEEDED);
  expect(broker.drops(DROP.STORE_UNAVAILABLE)).toBe(1);
  old.expectNothing();
  announce();
  old.take('puback');
  expect(broker.connect(WORKER).receive()).toEqual(['o']);
});

it('a will waits for the group', () => {
  const device = broker.connect({ will: { topic: 'orders/gone', payload: 'w', qos: 1 } });
  forgetRanges();
  device.socket.cut();
  broker.advance(TIMINGS.refuseAfterMs + 500);
  announce();
  expect(broker.connect(WORKER).receive()).toEqual(['w']);
});

it('the messages that a clean member leaves wait for the offline members', () => {
  const member = broker.connect();
  member.subscribe('$share/crew/orders/#', { qos: 1 });
  send(broker.connect(), 'a', 1);
  forgetRanges();
  member.socket.cut();
  broker.advance(500);
  announce();
  expect(broker.connect(WORKER).receive()).toEqual(['a']);
});

it("a store group without a majority does not delay the other groups' tenants", () => {
  const keys = hashKeys(1);
  const stored = new StoredSubscriptions(keys, new ClassTable(keys), [3, 4]);
  stored.setKeySpace(3, 7);
  expect(stored.unknownStoresOf('default')).toEqual([3, 4]);
  const part = writeRangeSetId(new ByteWriter(), {
    keySpaceId: 7,
    boundary: ALL_SESSIONS,
    epoch: 1,
    term: 1,
  });
  part.u8(PLACE.FIRST | PLACE.LAST);
  const changes = new ChangesWriter(part);
  changes.begin();
  changes.end();
  expect(stored.takeRange(OWN_NODE, new ByteReader(part.copy()))).toBe(true);
  expect(stored.unknownStoresOf('default')).toEqual([4]);
});
