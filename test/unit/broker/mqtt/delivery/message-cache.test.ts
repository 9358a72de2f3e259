import { describe, expect, it } from 'vitest';
import { DROP } from '../../../../../src/common/base/metrics.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';
import { heldBytes } from '../../../../support/unit/common/base/held-bytes.js';

/** A message of this size becomes a body even for two connected clients. */
const BODY_BYTES = 400_000;

function device(broker: Broker, clientId: string, filter: string, receiveMaximum = 100) {
  const client = broker.connect({ clientId, expiry: 1000, clean: false, properties: { receiveMaximum } });
  client.subscribe(filter, { qos: 2 });
  return client;
}

/** Leaves two sessions offline, for which the store keeps each large message as a body. */
function leaveSessions(broker: Broker): void {
  for (const clientId of ['late', 'later']) device(broker, clientId, 't').cut();
}

function publish(broker: Broker, topic: string, count: number, bytes: number, qos: 1 | 2 = 1): string[] {
  const publisher = broker.connect();
  const texts = Array.from({ length: count }, (_, at) => `${topic} ${at}`.padEnd(bytes));
  for (const text of texts) publisher.publish(topic, text, { qos });
  return texts;
}

describe('the stored messages of a thread', () => {
  it.each([1, 2] as const)('are read once for fast, slow and returning devices at QoS %i', qos => {
    const broker = new Broker();
    leaveSessions(broker);
    const devices = [100, 100, 1, 2].map((window, at) => device(broker, `d${at}`, 't', window));
    const texts = publish(broker, 't', 4, 20_000, qos);
    devices.push(broker.connect({ clientId: 'late', expiry: 1000, clean: false }));
    for (const one of devices) expect(one.receive()).toEqual(texts);
    expect([broker.asked.get(OP.INBOX_READ), broker.shards[0].sessions.inboxQueues.cache.bytes]).toEqual([
      4, 0,
    ]);
    broker.close();
  });

  it('leave the memory near its limit, and still arrive in order', () => {
    const broker = new Broker();
    const [shard] = broker.shards;
    const { cache } = shard.sessions.inboxQueues;
    const devices = [...'abcdefgh'].map(
      id => [device(broker, id, id, 1), publish(broker, id, 7, 60_000)] as const,
    );
    expect(heldBytes(cache, shard)).toBeGreaterThan(1.5 * 2 ** 20);
    shard.io.pressure.mayReadAhead = false;
    shard.sessions.inboxQueues.tick();
    expect(heldBytes(cache.cached)).toBeLessThan(2 ** 20);
    devices.pop()![0].cut();
    for (const [one, texts] of devices) expect(one.receive()).toEqual(texts);
    expect(cache.bytes).toBe(0);
    broker.close();
  });

  it('reach the other devices if the one that asked for them has left', () => {
    const broker = new Broker();
    leaveSessions(broker);
    const [first, second] = [...'ab'].map(id => device(broker, id, 't', 1));
    const texts = publish(broker, 't', 2, 20_000);
    broker.hold(broker.storePeer);
    for (const one of [first, second]) expect(one.receive()).toEqual([texts[0]]);
    first.cut();
    broker.release(broker.storePeer);
    broker.pump();
    expect(second.receive()).toEqual([texts[1]]);
    broker.close();
  });

  it('are skipped, and counted once, if a full queue has dropped them before they were read', () => {
    const limits = { queueMessagesMax: 2, queueDropPolicy: 'oldest', connectedQueuesBytesMax: 0 } as const;
    const broker = new Broker({ limits });
    const devices = [...'ab'].map(id => device(broker, id, 't', 1));
    const [sent, , , ...kept] = publish(broker, 't', 5, BODY_BYTES);
    for (const one of devices) expect(one.receive()).toEqual([sent, ...kept]);
    expect(broker.drops(DROP.QUEUE_FULL)).toBe(2 * 3);
    broker.close();
  });

  it.each(['unsubscribes', 'ends'])('go back to a shared group unread when their member %s', how => {
    const broker = new Broker();
    const [member] = [...'gh'].map(group => device(broker, group, `$share/${group}/t`, 1));
    const texts = publish(broker, 't', 4, BODY_BYTES);
    const heir = device(broker, 'heir', '$share/g/t');
    if (how === 'ends') broker.connect({ clientId: 'g' });
    else member.unsubscribe('$share/g/t');
    expect(heir.receive()).toEqual(texts.slice(how === 'ends' ? 0 : 1));
    broker.close();
  });
});
