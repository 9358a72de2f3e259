import { describe, expect, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, sleep, type TestClient, unique, VERSIONS } from '../../support/e2e/client/client.js';
import { expectNoWill, startTimer } from '../../support/e2e/protocol/markers.js';
import { delayedWill, offline, resume, watcher } from '../../support/e2e/protocol/sessions.js';

/** These tests wait for real time to pass, so declare them in a concurrent block. */
export function expirySuite(broker: Broker): void {
  describe('keep-alive', () => {
    it.each(VERSIONS)(
      'silence for one and a half periods ends protocol level %i, not sooner [MQTT-3.1.2-24]',
      async version => {
        const expectElapsed = await startTimer(broker, 4);
        const client = await connect(broker, { version, keepalive: 3 });
        await client.expectRefused(0x8d);
        await expectElapsed();
      },
    );

    it.each([
      ['PINGREQ', (client: TestClient) => client.ping()],
      ['PUBLISH', (client: TestClient) => client.publish(unique('t'), 'x', { qos: 1 })],
    ])('%s keeps the connection longer than a silent one with a longer keep-alive', async (_name, send) => {
      const client = await connect(broker, { keepalive: 2 });
      const silent = await connect(broker, { keepalive: 3 });
      while (silent.closed === undefined) await Promise.all([send(client), sleep(200)]);
      await client.ping();
    });

    it('packets from the broker do not keep the connection', async () => {
      const client = await connect(broker, { keepalive: 2 });
      const topic = unique('t');
      await client.subscribe(topic);
      const talker = await connect(broker);
      const talking = setInterval(() => talker.post(topic, 'x'), 200);
      await client.ended().finally(() => clearInterval(talking));
    });

    it('0 turns it off', async () => {
      const client = await connect(broker, { keepalive: 0 });
      await (await connect(broker, { keepalive: 2 })).expectClosed();
      await client.expectNoMore();
    });

    it('its end publishes the will', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      await connect(broker, { keepalive: 1, will: { topic, payload: 'late', qos: 1 } });
      await watching.receive({ payload: 'late' });
    });
  });

  describe('messages and sessions', () => {
    it('nothing is resent on an open connection, however long the acknowledgement takes [MQTT-4.4.0-1]', async () => {
      const client = await connect(broker);
      const topic = unique('t');
      await client.subscribe(topic, { qos: 2 });
      await client.publish(topic, 'x', { qos: 2 });
      const { messageId } = await client.expect('publish');
      await client.expectNothing(1500);
      client.send({ cmd: 'pubrec', messageId: messageId! });
      await client.expect('pubrel', { messageId });
      await client.expectNothing(1500);
    });

    it('a retained message keeps its properties, and its expiry counts down (3.3.2.3.3)', async () => {
      const client = await connect(broker, { version: 5 });
      const topic = unique('r');
      const properties = {
        messageExpiryInterval: 3600,
        contentType: 'text/plain',
        responseTopic: 'back',
        correlationData: Buffer.from('77'),
        userProperties: { a: '1' },
        payloadFormatIndicator: true,
      };
      await client.publish(topic, 'x', { retain: true, qos: 1, properties });
      await sleep(2200);
      await client.subscribe(topic);
      const message = await client.receive({ payload: 'x' });
      const { messageExpiryInterval, ...rest } = message.properties!;
      const { messageExpiryInterval: _, ...kept } = properties;
      expect(rest).toMatchObject(kept);
      expect(messageExpiryInterval).toBeLessThanOrEqual(3598);
      expect(messageExpiryInterval).toBeGreaterThan(3500);
    });

    it('a retained message is gone when it has expired [MQTT-3.3.2-5]', async () => {
      const client = await connect(broker, { version: 5 });
      const topic = unique('r');
      await client.publish(topic, 'x', { retain: true, qos: 1, properties: { messageExpiryInterval: 1 } });
      await sleep(2100);
      await client.subscribe([topic, `${topic}/#`]);
      await client.expectNoMoreRetained();
    });

    it('all properties of a waiting message are kept, its expiry counts down [MQTT-3.3.2-6]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      await offline(broker, clientId, topic);
      const publisher = await connect(broker, { version: 5 });
      const properties = {
        messageExpiryInterval: 3600,
        contentType: 'a/b',
        responseTopic: 'r',
        correlationData: Buffer.from([9]),
        userProperties: { k: 'v' },
        payloadFormatIndicator: true,
      };
      await publisher.publish(topic, 'x', { qos: 2, properties });
      await publisher.publish(topic, 'short', { qos: 1, properties: { messageExpiryInterval: 1 } });
      await publisher.publish(topic, 'long', { qos: 1 });
      await sleep(2100);
      const back = await resume(broker, clientId);
      const message = await back.receive({ payload: 'x' });
      const { messageExpiryInterval, ...rest } = properties;
      expect(message.properties).toMatchObject(rest);
      expect(message.properties!.messageExpiryInterval).toBeLessThanOrEqual(messageExpiryInterval - 2);
      expect(message.properties!.messageExpiryInterval).toBeGreaterThanOrEqual(messageExpiryInterval - 100);
      await back.receive({ payload: 'long' });
      await back.expectNoMore();
      await back.disconnect();
    });

    it('a message once sent is completed though its expiry has passed [MQTT-4.3.3-7]', async () => {
      const [clientId, topic] = [unique('c'), unique('t')];
      const first = await resume(broker, clientId);
      await first.subscribe(topic, { qos: 2 });
      await first.publish(topic, 'x', { qos: 2, properties: { messageExpiryInterval: 3 } });
      const { messageId } = await first.expect('publish');
      first.drop();
      await sleep(4100);
      const second = await resume(broker, clientId);
      await second.receive({ payload: 'x', messageId, dup: true });
      await second.disconnect();
    });

    it('DISCONNECT may lengthen the expiry of a session', async () => {
      const clientId = unique('c');
      const first = await resume(broker, clientId, { expiry: 1 });
      await first.disconnect(0, { sessionExpiryInterval: 60 });
      await sleep(2500);
      const second = await resume(broker, clientId, { expiry: 0 });
      expect(second.connack.sessionPresent).toBe(true);
    });

    it('a session ends when it has expired, not before [MQTT-3.1.2-23] [MQTT-4.1.0-2]', async () => {
      const [clientId, lastingId, topic] = [unique('c'), unique('c'), unique('w')];
      const watching = await watcher(broker, topic);
      await (await resume(broker, lastingId)).disconnect();
      const expectElapsed = await startTimer(broker, 2);
      // The end of the session publishes its will, however long the delay.
      (await resume(broker, clientId, { expiry: 3, will: delayedWill(topic, 600) })).drop();
      await watching.receive({ payload: 'late' });
      await expectElapsed();
      expect((await resume(broker, clientId, { expiry: 0 })).connack.sessionPresent).toBe(false);
      expect((await resume(broker, lastingId, { expiry: 0 })).connack.sessionPresent).toBe(true);
    });

    it('a session without a will expires after DISCONNECT', async () => {
      const clientId = unique('c');
      await (await resume(broker, clientId, { expiry: 2 })).disconnect();
      await sleep(3500);
      expect((await resume(broker, clientId, { expiry: 0 })).connack.sessionPresent).toBe(false);
    });
  });

  describe('Will Delay Interval', () => {
    it('holds the will back for that time [MQTT-3.1.2-8]', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const client = await connect(broker, { version: 5, expiry: 600, will: delayedWill(topic, 3) });
      const expectElapsed = await startTimer(broker, 2);
      client.drop();
      await watching.receive({ payload: 'late' });
      await expectElapsed();
    });

    it('ends with the session if that ends first (3.1.3.2.2)', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      (await connect(broker, { version: 5, expiry: 1, will: delayedWill(topic, 600) })).drop();
      await watching.receive({ payload: 'late' });
    });

    it.each(['a reconnect', 'a takeover'])(
      '%s within the delay cancels the will [MQTT-3.1.3-9]',
      async how => {
        const [clientId, topic] = [unique('c'), unique('w')];
        const watching = await watcher(broker, topic);
        const client = await resume(broker, clientId, { clean: true, will: delayedWill(topic, 3) });
        if (how === 'a reconnect') await client.hangUp();
        expect((await resume(broker, clientId)).connack.sessionPresent).toBe(true);
        await expectNoWill(broker, watching, topic, 4);
      },
    );
  });
}
