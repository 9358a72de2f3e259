import { expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { delayedWill, offline, resume } from '../../support/e2e/protocol/sessions.js';
import { SLOW } from '../../support/e2e/tiers.js';

/** Stores something in a broker, and returns the check to make after the restart. */
type Preparation = (broker: Broker) => Promise<() => Promise<void>>;

/** Subscriptions, the queue, in-flight messages and packet identifiers of both directions. */
const sessions: Preparation = async broker => {
  const [clientId, topic, senderId] = [unique('c'), unique('t'), unique('p')];
  const first = await resume(broker, clientId);
  await first.subscribe(topic, { qos: 2, id: 3 });
  const sender = await resume(broker, senderId);
  await sender.publish(topic, 'seen', { qos: 2 });
  const seen = await first.expect('publish', { payload: 'seen' });
  await sender.publish(topic, 'released', { qos: 2 });
  const released = await first.expect('publish', { payload: 'released' });
  first.send({ cmd: 'pubrec', messageId: released.messageId! });
  await first.expect('pubrel');
  await first.hangUp();
  await sender.publish(topic, 'waiting', { qos: 1 });
  sender.post(topic, 'half', { qos: 2, messageId: 99 });
  await sender.expect('pubrec', { messageId: 99 });
  return async () => {
    const back = await resume(broker, clientId);
    expect(back.connack.sessionPresent).toBe(true);
    await back.expect('pubrel', { messageId: released.messageId });
    back.send({ cmd: 'pubcomp', messageId: released.messageId! });
    await back.receive({ payload: 'seen', messageId: seen.messageId, dup: true });
    await back.receive({ payload: 'waiting', dup: false });
    const again = await resume(broker, senderId);
    again.post(topic, 'half', { qos: 2, messageId: 99, dup: true });
    await again.expect('pubrec', { messageId: 99 });
    again.send({ cmd: 'pubrel', messageId: 99 });
    await again.expect('pubcomp', { messageId: 99 });
    await back.receive({ payload: 'half', properties: { subscriptionIdentifier: 3 } });
    await back.expectNoMore();
  };
};

const retainedMessages: Preparation = async broker => {
  const topic = unique('r');
  const before = await connect(broker);
  await before.publish(`${topic}/gone`, 'x', { retain: true, qos: 1 });
  await before.publish(`${topic}/gone`, '', { retain: true, qos: 1 });
  await before.publish(`${topic}/kept`, 'old', { retain: true, qos: 1 });
  await before.publish(`${topic}/kept`, 'new', { retain: true, qos: 2 });
  return async () => {
    const after = await connect(broker);
    await after.subscribe(`${topic}/+`, { qos: 2 });
    await after.receive({ topic: `${topic}/kept`, payload: 'new', retain: true, qos: 2 });
    await after.expectNoMoreRetained();
  };
};

/** A delayed will reaches an offline session after the restart, whether or not its client was still connected. */
function will(delaySeconds: number, isConnected: boolean): Preparation {
  return async broker => {
    const [subscriberId, topic] = [unique('s'), unique('w')];
    await offline(broker, subscriberId, topic, 5, 1);
    const client = await connect(broker, { version: 5, expiry: 600, will: delayedWill(topic, delaySeconds) });
    if (!isConnected) await client.hangUp();
    return async () => {
      await (await resume(broker, subscriberId, { expiry: 0 })).receive({ payload: 'late' });
    };
  };
}

export function restartSuite(broker: Broker): void {
  it('a restart keeps sessions, retained messages and delayed wills', SLOW, async () => {
    const checks = [await sessions(broker), await retainedMessages(broker), await will(3, false)(broker)];
    await broker.restart();
    for (const check of checks) await check();
  });

  it('the delayed will of a client that was connected at kill -9 is published after the restart', async () => {
    const check = await will(2, true)(broker);
    await broker.kill9();
    await broker.launch();
    await check();
  });
}
