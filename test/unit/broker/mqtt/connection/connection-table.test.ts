import { describe, expect, it } from 'vitest';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

describe('the checks of many connections', () => {
  it('are done in slices between turns, and miss no connection when others close meanwhile', () => {
    const broker = new Broker();
    const shard = broker.shards[0]!;
    const clients = Array.from({ length: 800 }, () => broker.socket());
    const timedOut = () => clients.length - shard.server.connections.size;
    broker.monotonicMs += broker.limits.connectTimeoutMs + 1;
    shard.sweepAhead();
    expect(timedOut()).toBe(32);
    clients[9]!.socket.cut();
    broker.pump();
    shard.tick();
    expect(timedOut()).toBe(80);
    for (let tick = 1; tick < 10; tick++) {
      for (let turn = 0; turn < 5; turn++) shard.sweepAhead();
      expect(timedOut()).toBe(80 * tick + 64);
      shard.tick();
    }
    expect(shard.server.connections.size).toBe(0);
    broker.close();
  });
});
