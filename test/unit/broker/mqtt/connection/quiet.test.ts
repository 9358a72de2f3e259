import { describe, expect, it, vi } from 'vitest';
import { BAN, banId } from '../../../../../src/broker/records/bans.js';
import { prefixOf } from '../../../../../src/broker/records/records.js';
import { TENANT } from '../../../../../src/broker/records/tenants.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

/** A broker whose one subscriber has been silent for long enough to be skipped. */
function open(keepalive = 600) {
  const broker = new Broker();
  const client = broker.connect({ keepalive, clean: false, expiry: 60 });
  client.subscribe('t', { qos: 1 });
  broker.advance(7000);
  const check = vi.spyOn(broker.shards[0]!.server, 'check');
  const checks = () => check.mock.calls.filter(([connection]) => connection.socket === client.socket).length;
  return { broker, client, checks };
}

describe('a quiet connection', () => {
  it('is not checked', () => {
    const { broker, checks } = open();
    broker.advance(20_000);
    expect(checks()).toBe(0);
    broker.close();
  });

  it('is checked in the next round after input, after output, and after a reload', () => {
    const { broker, client, checks } = open();
    const events = [
      () => client.send({ cmd: 'pingreq' }),
      () => broker.connect().publish('t', 'x'),
      () => broker.shards[0]!.reconfigure(broker.limits, {}, null),
    ];
    for (const event of events) {
      const before = checks();
      event();
      broker.advance(1100);
      expect(checks()).toBeGreaterThan(before);
      broker.advance(7000);
    }
    broker.close();
  });

  it('is closed when its client is banned', () => {
    const { broker, client } = open();
    const ban = { kind: 'clientId', who: client.clientId, reason: '', by: '', atMs: 0 } as const;
    broker.shards[0]!.server.records.bans.apply([[prefixOf(BAN) + banId(ban), JSON.stringify(ban)]]);
    broker.advance(1100);
    client.take('disconnect', { reasonCode: 0x98 });
    broker.close();
  });

  it('is closed when its tenant is suspended', () => {
    const { broker, client } = open();
    const tenant = { name: 'default', state: 'suspended', changedAtMs: 0 };
    broker.shards[0]!.tenants.apply([[prefixOf(TENANT) + tenant.name, JSON.stringify(tenant)]]);
    broker.advance(1100);
    client.take('disconnect', { reasonCode: 0x98 });
    broker.close();
  });

  it('still ends after one and a half times its keep-alive', () => {
    const { broker, client } = open(12);
    broker.advance(10_900);
    expect(client.closed).toBe(false);
    broker.advance(1200);
    client.take('disconnect', { reasonCode: 0x8d });
    broker.close();
  });

  it('gets and acknowledges messages after its session has freed its lists', () => {
    const { broker, client } = open();
    for (const payload of ['one', 'two']) {
      client.publish('t', payload, { qos: 1 });
      expect(client.receive()).toEqual([payload]);
      broker.advance(7000);
    }
    client.cut();
    expect(broker.connect({ clientId: client.clientId, clean: false }).receive()).toEqual([]);
    broker.close();
  });
});
