import { describe, expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, unique, VERSIONS } from '../../support/e2e/client/client.js';
import { offline, resume } from '../../support/e2e/protocol/sessions.js';

const QOS = [1, 2] as const;
/** This is more than the default of limits.queueMessagesMax. */
const BACKLOG = 1100;

export function sessionSuite(broker: Broker): void {
  describe.each(VERSIONS)('protocol level %i', version => {
    it('Session Present says whether a session was resumed [MQTT-3.2.2-2] [MQTT-3.2.2-3]', async () => {
      const clientId = unique('c');
      const first = await resume(broker, clientId, { version });
      expect(first.connack.sessionPresent).toBe(false);
      await first.disconnect();
      const second = await resume(broker, clientId, { version });
      expect(second.connack.sessionPresent).toBe(version !== 3);
      await second.disconnect();
      const wiped = await connect(broker, { version, clientId });
      expect(wiped.connack.sessionPresent).toBe(false);
      await wiped.disconnect();
      const fresh = await resume(broker, clientId, { version });
      expect(fresh.connack.sessionPresent).toBe(false);
      await fresh.disconnect();
    });

    it('QoS 1 and 2 wait for the client in order, subscriptions stay [MQTT-3.1.2-5] [MQTT-4.5.0-1]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      await offline(broker, clientId, `${topic}/#`, version);
      const publisher = await connect(broker, { version });
      const sent: string[] = [];
      for (let index = 0; index < 30; index++) {
        sent.push(`${index}`);
        await publisher.publish(`${topic}/a`, `${index}`, { qos: QOS[index % 2]! });
      }
      const back = await resume(broker, clientId, { version });
      const seen: string[] = [];
      for (let index = 0; index < 30; index++) {
        const message = await back.receive({ topic: `${topic}/a`, dup: false });
        expect(message.qos).toBe(QOS[Number(message.payload) % 2]);
        seen.push(message.payload.toString());
      }
      expect(seen.filter(text => Number(text) % 2 === 0)).toEqual(
        sent.filter(text => Number(text) % 2 === 0),
      );
      expect(seen.filter(text => Number(text) % 2 === 1)).toEqual(
        sent.filter(text => Number(text) % 2 === 1),
      );
      await publisher.publish(`${topic}/b`, 'live', { qos: 1 });
      await back.receive({ payload: 'live' });
      await back.expectNoMore();
      await back.disconnect();
    });

    it('an unacknowledged PUBLISH comes again with DUP and its packet identifier, in order [MQTT-4.4.0-1] [MQTT-3.3.1-1] [MQTT-4.6.0-1]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      const first = await resume(broker, clientId, { version });
      await first.subscribe(topic, { qos: 2 });
      const publisher = await connect(broker);
      for (let index = 0; index < 10; index++)
        await publisher.publish(topic, `${index}`, { qos: QOS[index % 2]! });
      const ids: number[] = [];
      for (let index = 0; index < 10; index++) {
        const message = await first.expect('publish', { dup: false });
        ids[Number(message.payload)] = message.messageId!;
      }
      await first.hangUp();
      const second = await resume(broker, clientId, { version });
      let last = -1;
      for (let index = 0; index < 10; index++) {
        const message = await second.expect('publish', { dup: true });
        expect(Number(message.payload)).toBeGreaterThan(last);
        last = Number(message.payload);
        expect(message.messageId).toBe(ids[last]);
        await second.acknowledge(message);
      }
      await second.disconnect();
      const third = await resume(broker, clientId, { version });
      await third.expectNoMore();
      await third.disconnect();
    });

    it('an unanswered PUBREL comes again, and the message does not [MQTT-4.4.0-1] [MQTT-4.3.3-6]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      const first = await resume(broker, clientId, { version });
      await first.subscribe(topic, { qos: 2 });
      await first.publish(topic, 'x', { qos: 2 });
      const { messageId } = await first.expect('publish');
      first.send({ cmd: 'pubrec', messageId: messageId! });
      await first.expect('pubrel', { messageId });
      await first.hangUp();
      const second = await resume(broker, clientId, { version });
      await second.expect('pubrel', { messageId });
      await second.hangUp();
      const third = await resume(broker, clientId, { version });
      await third.expect('pubrel', { messageId });
      third.send({ cmd: 'pubcomp', messageId: messageId! });
      await third.expectNoMore();
      await third.disconnect();
      const fourth = await resume(broker, clientId, { version });
      await fourth.expectNoMore();
      await fourth.disconnect();
    });

    it('a QoS 2 packet identifier is remembered over connections [MQTT-4.3.3-10]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      const watching = await connect(broker);
      await watching.subscribe(topic, { qos: 2 });
      const first = await resume(broker, clientId, { version });
      first.post(topic, 'once', { qos: 2, messageId: 42 });
      await first.expect('pubrec', { messageId: 42 });
      await first.hangUp();
      const second = await resume(broker, clientId, { version });
      second.post(topic, 'once', { qos: 2, messageId: 42, dup: true });
      const again = await second.expect('pubrec', { messageId: 42 });
      expect(again.reasonCode ?? 0).toBeLessThan(0x80);
      second.send({ cmd: 'pubrel', messageId: 42 });
      const done = await second.expect('pubcomp', { messageId: 42 });
      expect(done.reasonCode ?? 0).toBe(0);
      await watching.receive({ payload: 'once' });
      await watching.expectNoMore();
      await second.disconnect();
    });

    it('a resent PUBREL of a resumed session is completed, not refused', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      const first = await resume(broker, clientId, { version });
      first.post(topic, 'once', { qos: 2, messageId: 43 });
      await first.expect('pubrec', { messageId: 43 });
      first.send({ cmd: 'pubrel', messageId: 43 });
      await first.hangUp();
      const second = await resume(broker, clientId, { version });
      second.send({ cmd: 'pubrel', messageId: 43 });
      const done = await second.expect('pubcomp', { messageId: 43 });
      expect([0, 0x92]).toContain(done.reasonCode ?? 0);
      await second.disconnect();
    });

    it('clean start discards subscriptions and queued messages [MQTT-3.1.2-4] [MQTT-3.1.2-6]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      await offline(broker, clientId, topic, version);
      const publisher = await connect(broker);
      await publisher.publish(topic, 'lost', { qos: 1 });
      const clean = await connect(broker, { version, clientId });
      await clean.expectNoMore();
      await publisher.publish(topic, 'not subscribed', { qos: 1 });
      await clean.expectNoMore();
    });

    it('a session can be taken over while it delivers, and nothing is lost', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      await offline(broker, clientId, topic, version);
      const publisher = await connect(broker);
      for (let index = 0; index < 100; index++) publisher.post(topic, `${index}`, { qos: 1 });
      for (let index = 0; index < 100; index++) await publisher.expect('puback');
      const seen = new Set<string>();
      for (let round = 0; round < 5; round++) {
        const client = await resume(broker, clientId, { version });
        for (const text of await client.receiveTexts(15)) seen.add(text);
      }
      const last = await resume(broker, clientId, { version });
      while (seen.size < 100) seen.add((await last.receive()).payload.toString());
      await last.disconnect();
    });
  });

  it('the session of a transient client ends with it', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    const first = await connect(broker, { version: 5, clientId, clean: false });
    await first.subscribe(topic, { qos: 1 });
    await first.disconnect();
    const second = await connect(broker, { version: 5, clientId, clean: false });
    expect(second.connack.sessionPresent).toBe(false);
    await second.publish(topic, 'x', { qos: 1 });
    await second.expectNoMore();
  });

  it('a session goes from one version to another', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    await offline(broker, clientId, topic, 4);
    const publisher = await connect(broker, { version: 5 });
    await publisher.publish(topic, 'one', { qos: 2, properties: { contentType: 'x' } });
    const v5 = await resume(broker, clientId, { version: 5 });
    expect(v5.connack.sessionPresent).toBe(true);
    await v5.receive({ payload: 'one', qos: 2, properties: { contentType: 'x' } });
    await v5.disconnect();
    await publisher.publish(topic, 'two', { qos: 1 });
    const v4 = await resume(broker, clientId, { version: 4 });
    expect(v4.connack.sessionPresent).toBe(true);
    await v4.receive({ payload: 'two' });
    await v4.disconnect();
  });

  it('a QoS 0 subscription gets no queued message at a higher QoS, and stays in force', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    await offline(broker, clientId, topic, 5, 0);
    const publisher = await connect(broker);
    await publisher.publish(topic, 'x', { qos: 1 });
    const back = await resume(broker, clientId);
    for (const message of await back.receiveRest()) expect(message.qos).toBe(0);
    await publisher.publish(topic, 'y');
    await back.receive({ payload: 'y', qos: 0 });
    await back.disconnect();
  });

  it('subscription identifiers and options are kept with the session', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    const first = await resume(broker, clientId);
    await first.subscribe(topic, { qos: 1, id: 77, rap: true, nl: true });
    await first.disconnect();
    const publisher = await connect(broker);
    await publisher.publish(topic, 'x', { qos: 1, retain: true });
    const back = await resume(broker, clientId);
    await back.receive({ payload: 'x', retain: true, properties: { subscriptionIdentifier: 77 } });
    await back.publish(topic, 'own', { qos: 1 });
    await back.expectNoMore();
    await back.disconnect();
  });

  describe('expiry', () => {
    it('DISCONNECT may shorten it to 0 (3.14.2.2.2)', async () => {
      const clientId = unique('c');
      const first = await resume(broker, clientId);
      await first.disconnect(0, { sessionExpiryInterval: 0 });
      const second = await resume(broker, clientId, { expiry: 0 });
      expect(second.connack.sessionPresent).toBe(false);
    });

    it('DISCONNECT must not raise it from 0: 0x82 (3.14.2.2.2)', async () => {
      const client = await connect(broker, { version: 5, expiry: 0 });
      client.send({ cmd: 'disconnect', reasonCode: 0, properties: { sessionExpiryInterval: 10 } });
      await client.expectRefused(0x82);
    });

    it('0 at the last connection ends the session with it', async () => {
      const clientId = unique('c');
      await (await resume(broker, clientId)).disconnect();
      const second = await resume(broker, clientId, { expiry: 0 });
      expect(second.connack.sessionPresent).toBe(true);
      await second.disconnect();
      const third = await resume(broker, clientId, { expiry: 0 });
      expect(third.connack.sessionPresent).toBe(false);
    });
  });

  it('a client that was away briefly gets its whole backlog, in order', async () => {
    const [clientId, topic] = [unique('c'), unique('t')];
    await offline(broker, clientId, topic);
    const publisher = await connect(broker, { version: 5 });
    for (let first = 0; first < BACKLOG; first += 100) {
      for (let index = first; index < first + 100; index++) publisher.post(topic, `${index}`, { qos: 1 });
      for (let index = 0; index < 100; index++) await publisher.expect('puback');
    }
    const back = await resume(broker, clientId);
    const texts = await back.receiveTexts(BACKLOG);
    await back.expectNoMore();
    expect(texts).toEqual(Array.from({ length: BACKLOG }, (_, index) => `${index}`));
    await publisher.publish(topic, 'next', { qos: 1 });
    await back.receive({ payload: 'next' });
    await back.disconnect();
  });
}
