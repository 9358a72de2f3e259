import { afterEach, describe, expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
afterEach(() => broker.close());

const KEEP = { clientId: 'a', expiry: 1000, clean: false } as const;
const CLEAN = { clientId: 'a', expiry: 0, clean: true } as const;

const questions = () => broker.asked.get(OP.INBOX_ATTACH) ?? 0;

/** How often the store is asked when a client comes. */
function asksFor(clientId: string): number {
  const before = questions();
  broker.connect({ ...CLEAN, clientId }).cut();
  return questions() - before;
}

describe('a client that wants nothing stored', () => {
  it('is served without the store thread where nothing is', () => {
    broker = new Broker({ shards: 2 });
    broker.hold(broker.storePeer);
    for (const shard of [0, 1])
      expect(broker.connect({ ...CLEAN, shard }).connack.sessionPresent).toBe(false);
    expect(questions()).toBe(0);
  });

  it('ends the session that it had, and is not looked up in the store any more', () => {
    broker = new Broker();
    broker.connect(KEEP).cut();
    expect(asksFor('a')).toBe(1);
    expect(asksFor('a')).toBe(0);
    expect(broker.connect(KEEP).connack.sessionPresent).toBe(false);
  });

  it('waits until the will of its previous session is published', () => {
    broker = new Broker({ shards: 2 });
    const will = { topic: 'will', payload: 'gone', qos: 1, properties: { willDelayInterval: 5 } } as const;
    broker.connect({ ...KEEP, will }).cut();
    const watcher = broker.connect({ clientId: 'watcher', shard: 1 });
    watcher.subscribe('will');
    broker.connect(CLEAN);
    expect(watcher.receive()).toEqual(['gone']);
    expect(asksFor('a')).toBe(0);
  });

  it('is looked up again after the store thread has died, until its successor has loaded all sessions', () => {
    broker = new Broker();
    broker.connect(KEEP).cut();
    broker.kill(broker.storePeer);
    broker.replace(broker.storePeer);
    expect(asksFor('b')).toBe(0);
    expect(asksFor('a')).toBe(1);
    expect(asksFor('a')).toBe(0);
  });
});
