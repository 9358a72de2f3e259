import { afterEach, describe, expect, it } from 'vitest';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker.close());

const WILL = { topic: 'will', payload: 'gone', qos: 1 };

describe('drain', () => {
  for (const willPolicy of ['keep-will', 'drop-will'] as const) {
    it(`disconnects all clients, stores pending messages, and applies ${willPolicy} to wills`, () => {
      broker = new Broker({ shards: 2 });
      const persistent = broker.connect({ clientId: 'persistent', expiry: 100, clean: false });
      persistent.subscribe(['will', 't'], { qos: 1 });
      persistent.cut();
      const young = broker.connect({ will: WILL });
      const old = broker.connect({ version: 4 });
      const silent = broker.socket();
      young.sendPublish('t', 'last', { qos: 1 });
      const [shard] = broker.shards;
      shard!.server.drain(willPolicy);
      shard!.server.drain(willPolicy);
      broker.pump();
      young.take('disconnect', { reasonCode: 0x8b });
      expect([young.closed, old.closed, silent.closed]).toEqual([true, true, true]);
      expect(shard!.idle).toBe(true);
      const again = broker.connect({ clientId: 'persistent', expiry: 100, clean: false, shard: 1 });
      expect(again.receive()).toEqual(willPolicy === 'keep-will' ? ['last', 'gone'] : ['last']);
    });
  }

  it('is not over while a store owes an answer', () => {
    broker = new Broker();
    const client = broker.connect({ expiry: 100 });
    broker.hold(broker.storePeer);
    broker.shards[0]!.server.drain('drop-will');
    broker.pump();
    expect(client.closed).toBe(true);
    expect(broker.shards[0]!.idle).toBe(false);
    broker.release(broker.storePeer);
    broker.pump();
    expect(broker.shards[0]!.idle).toBe(true);
  });

  it('closes at once what finished its handshake too late', () => {
    broker = new Broker();
    broker.shards[0]!.server.drain('drop-will');
    const late = broker.socket();
    broker.pump();
    expect(late.closed).toBe(true);
    expect(broker.shards[0]!.idle).toBe(true);
  });
});

describe('clients that are to use another node', () => {
  const MOVED = 0x9d;

  it('are disconnected in the requested number, oldest first, with the server reference', () => {
    broker = new Broker({ serverReference: 'mqtt.example:1883' });
    const [first, old, third] = [broker.connect(), broker.connect({ version: 4 }), broker.connect()];
    const silent = broker.socket();
    broker.shards[0]!.server.sendAway(MOVED, 'go', 'keep-will', 2);
    broker.pump();
    expect([first, old, third, silent].map(({ closed }) => closed)).toEqual([true, true, false, false]);
    first.take('disconnect', {
      reasonCode: MOVED,
      properties: { serverReference: 'mqtt.example:1883', reasonString: 'go' },
    });
  });

  it('are refused as newcomers while the node takes none', () => {
    broker = new Broker({ serverReference: 'mqtt.example:1883' });
    const [shard] = broker.shards;
    shard!.server.redirectReason = 0x9c;
    const [young, old] = [broker.socket(), broker.socket()];
    young.sendConnect({});
    old.sendConnect({ version: 4 });
    broker.pump();
    young.take('connack', { reasonCode: 0x9c, properties: { serverReference: 'mqtt.example:1883' } });
    old.take('connack', { returnCode: 3 });
    expect([young.closed, old.closed]).toEqual([true, true]);
    shard!.server.redirectReason = 0;
    broker.connect();
  });

  it('are told so when the server stops, where there is a server reference', () => {
    broker = new Broker({ serverReference: 'mqtt.example:1883' });
    const client = broker.connect();
    broker.shards[0]!.server.drain('drop-will');
    broker.pump();
    client.take('disconnect', { reasonCode: 0x9c, properties: { serverReference: 'mqtt.example:1883' } });
  });
});
