/** Two of the three nodes that store are killed, and start again. */

import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { get } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, open, type TestClient, unique } from '../support/e2e/client/client.js';
import { expectReplicated, storageNodesOf, useCluster } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';

const QUOTA_EXCEEDED = 0x97;
const SERVER_UNAVAILABLE = 0x88;

// The survivor cannot tell that it is not the one that is cut off, and would send its subscriber away.
const hosts = useCluster({ 'cluster.disconnectUnserved': false });

function client(options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[0].broker, { version: 5, ...options });
}

it('without a majority nothing is stored, MQTT 5 clients are refused, and live messages still flow', async () => {
  const [survivor] = hosts;
  const topic = unique('alone');
  await (await client()).publish(topic, 'old', { retain: true, qos: 1 });
  const session = { clientId: unique('device'), clean: false, expiry: 600 };
  const device = await client(session);
  await device.subscribe(`${topic}/queue`, { qos: 1 });
  const killed = storageNodesOf(hosts).slice(1);
  for (const { broker } of killed) await broker.kill9();
  const [writer, oldWriter, reader] = [await client(), await client({ version: 4 }), await client()];
  await reader.subscribe(`${topic}/live`, { qos: 1 });
  await writer.publish(`${topic}/live`, 'x', { qos: 1 });
  await reader.receive({ payload: 'x' });
  const state = '$SYS/broker/connection/site/state';
  expect(await writer.publish(state, '1', { qos: 1, retain: true })).toBeLessThan(0x80);

  // MQTT 3.1.1 cannot refuse a message, so its PUBACK is withheld until the majority is back.
  oldWriter.post(`${topic}/queue`, 'withheld', { qos: 1 });
  await oldWriter.ping();
  writer.post(`${topic}/queue`, 'refused', { qos: 1 });
  const newcomer = await open(survivor.broker, { version: 5 });
  newcomer.sendConnect({ ...session, clientId: unique('new') });
  await writer.expect('puback', { reasonCode: QUOTA_EXCEEDED });
  await newcomer.expect('connack', { reasonCode: SERVER_UNAVAILABLE });
  await eventually(async () => {
    // The finding lasts only while clients keep trying.
    (await open(survivor.broker, { version: 5 })).sendConnect({ ...session, clientId: unique('new') });
    expect((await survivor.findings()).map(({ what }) => what).join()).toContain(
      'sessions could not be stored',
    );
  });
  await eventually(async () => {
    const findings = (await survivor.findings()).map(({ what }) => what);
    expect(findings.join('\n')).toMatch(/all of sessions\) can be neither read nor written/);
    const readiness = await get(survivor.broker.metricsPort, '/readyz');
    expect(readiness).toMatchObject({
      status: 200,
      body: expect.stringContaining('no majority of the nodes'),
    });
    expect(await get(survivor.broker.metricsPort, '/readyz?strict=1')).toMatchObject({
      status: 503,
      body: expect.stringContaining('cannot serve stored sessions'),
    });
  });
  const monitor = await client();
  await monitor.subscribe('$SYS/broker/version');
  // The periodic message takes the place of the retained copy if it meets the SUBSCRIBE.
  if (!(await monitor.receive()).retain) {
    await monitor.subscribe('$SYS/broker/version');
    await monitor.receive({ retain: true });
  }
  await oldWriter.ping();
  expect(oldWriter.unread).toEqual([]);

  await Promise.all(killed.map(({ broker }) => broker.launch()));
  await oldWriter.expect('puback');
  await device.receive({ payload: 'withheld' });
  await expectReplicated(hosts);
  await eventually(async () =>
    expect((await get(survivor.broker.metricsPort, '/readyz?strict=1')).status).toBe(200),
  );
  await reader.subscribe(topic, { qos: 1 });
  await reader.receive({ payload: 'old', retain: true });
  const api = new ApiClient(killed[0].broker);
  await eventually(async () =>
    expect(await api.status(`GET /api/v1/retained/message?topic=${state}`)).toBe(200),
  );
});
