import mqtt, { type MqttClient } from 'mqtt';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { attempt, connackCode, connect, unique, VERSIONS } from '../../support/e2e/client/client.js';
import { expectNoWill } from '../../support/e2e/protocol/markers.js';
import { delayedWill, watcher } from '../../support/e2e/protocol/sessions.js';
import { blocks } from '../../support/markdown.js';

export function willSuite(broker: Broker): void {
  it("shows a device's status as the manual's recipe says", async () => {
    const [topic, clientId] = [unique('status'), unique('lamp')];
    const watching = await watcher(broker, topic);
    const recipe = blocks('docs/recipes.md', 'js')
      .find(block => block.includes('willDelayInterval'))!
      .replace('localhost', `127.0.0.1:${broker.ports.tcp}`)
      .replace('status/lamp', topic)
      .replace("'lamp'", `'${clientId}'`);
    const start = async (code: string) => {
      const device: MqttClient = new Function('mqtt', `${code}; return client`)(mqtt);
      onTestFinished(() => void device.end(true));
      await watching.receive({ payload: 'online' });
      device.end(true);
    };
    await start(recipe);
    // The device returns within the delay, and then stays away for longer than a shortened one.
    await start(recipe.replace('willDelayInterval: 30', 'willDelayInterval: 1'));
    await watching.receive({ payload: 'offline', retain: true });
  });

  describe('a will is published', () => {
    it.each(VERSIONS)('when the connection is cut, protocol level %i [MQTT-3.1.2-8]', async version => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      for (const qos of [0, 1, 2] as const) {
        const client = await connect(broker, {
          version,
          will: { topic, payload: `bye ${qos}`, qos, retain: false },
        });
        client.drop();
        await watching.receive({ topic, payload: `bye ${qos}`, qos, retain: false });
      }
      await expectNoWill(broker, watching, topic);
    });

    it('when the client breaks the protocol', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const client = await connect(broker, { version: 5, will: { topic, payload: 'broke', qos: 1 } });
      client.sendBytes(Buffer.from([0x00, 0x00]));
      await watching.receive({ payload: 'broke' });
    });

    it('when another connection takes the session over (3.1.4)', async () => {
      const topic = unique('w');
      const clientId = unique('c');
      const watching = await watcher(broker, topic);
      await connect(broker, { clientId, will: { topic, payload: 'taken', qos: 1 } });
      const newer = await connect(broker, { clientId });
      await watching.receive({ payload: 'taken' });
      await newer.disconnect();
      await expectNoWill(broker, watching, topic);
    });

    it('when DISCONNECT says 0x04 or an error (3.14.2.1)', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      for (const code of [0x04, 0x80]) {
        const client = await connect(broker, {
          version: 5,
          will: { topic, payload: `code ${code}`, qos: 1 },
        });
        await client.disconnect(code);
        await watching.receive({ payload: `code ${code}` });
      }
    });

    it('as a retained message when it says so, else not [MQTT-3.1.2-15] [MQTT-3.1.2-14]', async () => {
      for (const retain of [true, false]) {
        const topic = unique('w');
        const watching = await watcher(broker, topic);
        const client = await connect(broker, { version: 5, will: { topic, payload: 'x', qos: 1, retain } });
        client.drop();
        await watching.receive({ payload: 'x', retain });
        const later = await connect(broker);
        await later.subscribe(topic);
        if (retain) await later.receive({ payload: 'x', retain: true });
        else await later.expectNoMoreRetained();
      }
    });

    it('with all its properties (3.1.3.2)', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const properties = {
        payloadFormatIndicator: true,
        messageExpiryInterval: 600,
        contentType: 'text/plain',
        responseTopic: 'answer',
        correlationData: Buffer.from([1, 2, 3]),
        userProperties: { k: ['1', '2'] },
      };
      const client = await connect(broker, { version: 5, will: { topic, payload: 'x', qos: 2, properties } });
      client.drop();
      const message = await watching.receive({ payload: 'x', qos: 2 });
      const { messageExpiryInterval, ...rest } = properties;
      expect(message.properties).toMatchObject(rest);
      expect(message.properties!.messageExpiryInterval).toBeGreaterThanOrEqual(messageExpiryInterval - 100);
    });

    it('with an empty payload, which as a retained one clears', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      await watching.publish(topic, 'old', { retain: true, qos: 1 });
      await watching.receive({ payload: 'old' });
      const client = await connect(broker, { will: { topic, payload: '', qos: 1, retain: true } });
      client.drop();
      await watching.receive({ payload: '' });
      const later = await connect(broker);
      await later.subscribe(topic);
      await later.expectNoMoreRetained();
    });
  });

  describe('a will is not published', () => {
    it.each(VERSIONS)('after DISCONNECT, protocol level %i [MQTT-3.14.4-3]', async version => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const client = await connect(broker, { version, will: { topic, payload: 'x', qos: 1 } });
      await client.disconnect();
      await expectNoWill(broker, watching, topic);
    });

    it('of a session whose later connection had none', async () => {
      const topic = unique('w');
      const clientId = unique('c');
      const watching = await watcher(broker, topic);
      const will = { topic, payload: 'x', qos: 1 as const };
      const first = await connect(broker, { version: 5, clientId, clean: false, expiry: 30, will });
      await first.disconnect();
      const second = await connect(broker, { version: 5, clientId, clean: false, expiry: 30 });
      await second.hangUp();
      await expectNoWill(broker, watching, topic);
    });

    it('when the CONNECT was refused', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const will = { topic, payload: 'x', qos: 1 as const };
      const client = await attempt(broker, {
        version: 5,
        will,
        properties: { authenticationMethod: 'NOPE' },
      });
      expect(connackCode(client)).toBe(0x8c);
      await expectNoWill(broker, watching, topic);
    });
  });

  describe('Will Delay Interval', () => {
    it('a session without expiry ends at once, and the will comes at once', async () => {
      const topic = unique('w');
      const watching = await watcher(broker, topic);
      const client = await connect(broker, { version: 5, will: delayedWill(topic, 60) });
      client.drop();
      await watching.receive({ payload: 'late' });
    });

    it('a clean start ends the session, and so the will comes at once (3.1.4)', async () => {
      const topic = unique('w');
      const clientId = unique('c');
      const watching = await watcher(broker, topic);
      const client = await connect(broker, {
        version: 5,
        clientId,
        expiry: 60,
        will: delayedWill(topic, 50),
      });
      await client.hangUp();
      await connect(broker, { version: 5, clientId });
      await watching.receive({ payload: 'late' });
    });
  });
}
