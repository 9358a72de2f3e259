/** Checks that requests go to the store that serves their keys, and that a publisher's messages stay in order. */

import * as fc from 'fast-check';
import { expect, it, onTestFinished } from 'vitest';
import { keyOf } from '../../../../../src/admin/ops/storage/ranges.js';
import type { Wire } from '../../../../../src/broker/mqtt/peers/caller.js';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { writeSpans } from '../../../../../src/common/contract/spans.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { type Boundary, wholeService } from '../../../../../src/storage/kv/kv.js';
import { cases } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';

const KEEP = { expiry: 1000, clean: false } as const;
const ALL = wholeService(SERVICE.SESSIONS);
const FROM_M = { start: keyOf(SERVICE.SESSIONS, 'default/m'), end: ALL.end };
const SIBLING = 20;

/** Gives a broker a second store, which holds its requests until `passOn` hands them to the real one. */
function open() {
  const broker = new Broker();
  const shard = broker.shards[0]!;
  const { wire } = shard.caller as unknown as { wire: Wire };
  const [send, onFrame] = [wire.send, shard.onFrame.bind(shard)];
  const held: Buffer[] = [];
  const clients: TestClient[] = [];
  const callIds = new Set<number>();
  wire.send = (peer, bytes, start, end) =>
    peer === SIBLING ? held.push(Buffer.from(bytes.subarray(start, end))) > 0 : send(peer, bytes, start, end);
  shard.onFrame = (peer, bytes, start, end) => {
    const isOfSibling = bytes[start] === OP.REPLY && callIds.delete(bytes.readUInt32LE(start + 1));
    onFrame(isOfSibling ? SIBLING : peer, bytes, start, end);
  };
  const tell = (writer: ByteWriter) => {
    onFrame(SIBLING, writer.bytes, 0, writer.length);
    shard.turns.endTurn();
    broker.pump();
  };
  const report = (...spans: Boundary[]) => {
    const weighted = spans.map(span => ({ ...span, weight: 1 }));
    tell(writeSpans(new ByteWriter().u8(OP.INBOX_SERVED).u32(0), weighted));
  };
  const passOn = (count = Number.POSITIVE_INFINITY) => {
    for (let left = count; left > 0 && held.length > 0; left--) {
      const frame = held.shift()!;
      callIds.add(frame.readUInt32LE(1));
      send(broker.storePeer, frame, 0, frame.length);
      shard.turns.endTurn();
      broker.pump();
    }
  };
  onTestFinished(() => {
    for (const client of clients) client.cut();
    broker.pump();
    passOn();
    broker.close();
  });
  const refuse = () => tell(new ByteWriter().u8(OP.REPLY).u32(held[0]!.readUInt32LE(1)).u8(STATUS.NO_QUORUM));
  const away = broker.connect({ ...KEEP, clientId: 'away' });
  away.subscribe('t', { qos: 1 });
  away.cut();
  const publisher = broker.connect({ clientId: 'publisher' });
  const publish = (payload: string, client = publisher) => {
    client.sendPublish('t', payload, { qos: 1 });
    broker.pump();
  };
  const connect = (clientId: string) => {
    const client = broker.socket();
    clients.push(client);
    client.sendConnect({ ...KEEP, clientId });
    broker.pump();
    return client;
  };
  const queued = () => {
    report();
    return broker.connect({ ...KEEP, clientId: 'away' }).receive();
  };
  const ops = () => held.map(frame => frame[0]);
  return { broker, shard, held, report, passOn, refuse, publish, connect, queued, ops };
}

it('a message goes to the store that serves all its receivers, and otherwise to the gateway', () => {
  const { shard, report, publish, ops, passOn, queued } = open();
  report(FROM_M);
  publish('one');
  expect(ops()).toEqual([]);
  report(ALL);
  publish('two');
  expect(ops()).toEqual([OP.INBOX_INSERT]);
  passOn();
  shard.peerLost(SIBLING);
  publish('three');
  expect(ops()).toEqual([]);
  expect(queued()).toEqual(['one', 'two', 'three']);
});

it("a publisher's messages keep their order while the reports change", async () => {
  const steps = fc.array(fc.constantFrom('publish', 'publish', 'serves', 'leaves', 'passes'), {
    minLength: 8,
    maxLength: 30,
  });
  const property = fc.property(steps, all => {
    const { report, publish, passOn, queued } = open();
    const sent: string[] = [];
    for (const step of all) {
      if (step === 'publish') publish(sent[sent.push(`${sent.length}`) - 1]!);
      else if (step === 'passes') passOn(1);
      else report(...(step === 'serves' ? [ALL] : []));
    }
    passOn();
    expect(queued()).toEqual(sent);
  });
  await fc.assert(property, { numRuns: cases(20) });
});

it('later messages do not overtake a refused one that is still stored', () => {
  const { report, publish, refuse, passOn, queued } = open();
  report(ALL);
  publish('refused');
  refuse();
  report();
  publish('later');
  passOn();
  expect(queued()).toEqual(['refused', 'later']);
});

it('a session attaches at the store that serves it, and sends all further requests there', () => {
  const { broker, report, connect, publish, ops, passOn } = open();
  broker.connect().publish('kept', 'value', { qos: 1, retain: true });
  report(FROM_M);
  connect('ann').take('connack');
  const zoe = connect('zoe');
  expect(ops()).toEqual([OP.INBOX_ATTACH]);
  passOn();
  zoe.take('connack');
  report();
  publish('one', zoe);
  expect(ops()).toEqual([OP.INBOX_INSERT]);
  passOn();
  zoe.sendSubscribe('kept', { qos: 1 });
  broker.pump();
  const seen: unknown[] = [];
  for (; ops().length > 0; passOn(1)) seen.push(ops()[0]);
  expect(seen).toEqual(expect.arrayContaining([OP.INBOX_SUBSCRIBE, OP.INBOX_INSERT]));
});

it('sessions attach at the gateway while a store has no ranges', () => {
  const { broker, shard, report, connect } = open();
  shard.router.stores.onReport(broker.storePeer, new ByteReader(writeSpans(new ByteWriter(), []).view()));
  report(ALL);
  connect('zoe').take('connack');
});

it.each([
  { moved: 'default', isClosed: true },
  { moved: 'other', isClosed: false },
])('the move of a tenant ends only its own sessions and calls at that store: %o', ({ moved, isClosed }) => {
  const { broker, shard, report, connect, publish, passOn } = open();
  const publisher = broker.connect({ version: 4 });
  report(ALL);
  const zoe = connect('zoe');
  passOn();
  publish('one', publisher);
  shard.router.tenant('other');
  shard.onTenantsMoved(new Map([[moved, SIBLING + 1]]));
  broker.pump();
  expect([zoe.closed, publisher.closed]).toEqual([isClosed, isClosed]);
});

it.each([0, 1, 2])('a retained will at QoS %i follows its tenant to another store', qos => {
  const { broker, shard, held, refuse } = open();
  const device = broker.connect({ will: { topic: 't', payload: 'offline', qos, retain: true } });
  device.publish('t', 'online', { retain: true });
  shard.onTenantsMoved(new Map([['default', SIBLING]]));
  device.cut();
  shard.onTenantsMoved(new Map());
  for (; held.length > 0; held.shift()) refuse();
  broker.advance(1000);
  const reader = broker.connect();
  reader.subscribe('t');
  expect(reader.receive()).toEqual(['offline']);
  expect(broker.connect({ ...KEEP, clientId: 'away' }).receive()).toEqual(qos === 0 ? [] : ['offline']);
});
