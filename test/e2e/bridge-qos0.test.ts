import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Broker, freePort, useBrokers } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { until } from '../support/e2e/deadline.js';

const brokers = useBrokers();

it('a bridge with storeQos0 passes on QoS 0 once and unchanged, also after an outage', async () => {
  // The bridge leads back to its own broker, under another prefix.
  const port = await freePort();
  const topics = [0, 1].map(qos => ({ filter: `${qos}/#`, qos, localPrefix: 'near/', remotePrefix: 'far/' }));
  const up = {
    url: `mqtt://127.0.0.1:${port}`,
    topics,
    storeQos0: true,
    reconnectMinMs: 50,
    reconnectMaxMs: 50,
  };
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-bridge-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, 'shoalmq.yaml'), JSON.stringify({ bridges: { up } }));
  const broker = new Broker({
    set: { 'threads.mqtt': 2 },
    env: { SHOALMQ_CONFIG: join(folder, 'shoalmq.yaml') },
  });
  brokers.push(broker);
  await broker.start();
  await until('the bridge has tried to connect', () => broker.log().includes(`127.0.0.1:${port}`));
  const [sensor, backend] = [await connect(broker, { version: 5 }), await connect(broker, { version: 5 })];
  await backend.subscribe('far/#', { qos: 1 });
  const uplink = net.createServer(near => {
    const far = net.connect(broker.ports.tcp!, '127.0.0.1');
    for (const socket of [near, far]) socket.on('error', () => {});
    near.pipe(far).pipe(near);
  });
  onTestFinished(() => void uplink.close());

  const properties = { userProperties: { unit: 'bar' } };
  const pairs = [
    [0, 0],
    [1, 0],
    [0, 1],
    [1, 1],
  ] as const;
  for (const payload of ['during the outage', 'afterwards']) {
    for (const [ofTopic, qos] of pairs) {
      if (qos === 0) sensor.post(`near/${ofTopic}/${qos}`, payload, { properties });
      else await sensor.publish(`near/${ofTopic}/${qos}`, payload, { qos, properties });
    }
    if (!uplink.listening) uplink.listen(port, '127.0.0.1');
    for (const [ofTopic, qos] of pairs) {
      const message = await backend.receive({ topic: `far/${ofTopic}/${qos}`, payload });
      expect([message.qos, message.properties]).toEqual([Math.min(ofTopic, qos), properties]);
    }
  }
  await backend.expectNoMore();
});
