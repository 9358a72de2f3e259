import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import type { TestClient } from '../../../../support/unit/broker/mqtt/test-client.js';
import { heldBytes } from '../../../../support/unit/common/base/held-bytes.js';

const LARGE = Buffer.alloc(300_000);
const FEW_BYTES = 64 * 1024;

/** Returns the buffers that a client's connection and session hold, apart from those of the whole thread. */
function heldFor({ broker, socket }: TestClient): number {
  const shard = broker.shards[0]!;
  return heldBytes(
    socket.handler!,
    socket,
    shard,
    shard.router,
    shard.dispatcher,
    shard.router.tenant('default'),
    shard.dispatcher,
    shard.tenants,
    shard.io,
    shard.sessions,
    shard.server,
  );
}

describe('the input of a client', () => {
  it('is not held once it is handled', () => {
    const client = new Broker().connect();
    client.publish('t', LARGE);
    expect(heldFor(client)).toBeLessThan(FEW_BYTES);
  });

  it('holds no shared buffer while it waits behind CONNECT', () => {
    const broker = new Broker({ isInCluster: true });
    const client = broker.socket();
    client.socket.send(
      Buffer.concat([generate({ cmd: 'connect', clientId: 'c' }), generate({ cmd: 'pingreq' })]),
    );
    expect(client.socket.paused).toBe(true);
    expect(heldFor(client)).toBeLessThan(FEW_BYTES);
  });

  it('leaves the shared buffer when it waits for long, and stays intact', () => {
    const broker = new Broker();
    const client = broker.connect();
    const properties = { contentType: 'text' };
    broker.hold(broker.matchPeer);
    client.sendSubscribe('t', { qos: 1 });
    client.sendPublish('t', 'plain', { qos: 1 });
    client.sendPublish('t', 'typed', { qos: 1, properties });
    broker.advance(1000);
    expect(heldFor(client)).toBeLessThan(FEW_BYTES);
    broker.release(broker.matchPeer);
    broker.pump();
    expect(client.messages()).toMatchObject([
      { payload: Buffer.from('plain') },
      { payload: Buffer.from('typed'), properties },
    ]);
  });

  it('is not held once it is stored, although later packets still wait', () => {
    const broker = new Broker();
    const client = broker.connect();
    client.publish('t', 'first');
    broker.hold(broker.matchPeer);
    client.sendPublish('t', LARGE, { qos: 1, retain: true });
    client.sendSubscribe('other');
    broker.pump();
    client.take('puback');
    expect(heldFor(client)).toBeLessThan(FEW_BYTES);
  });
});
