import { expect, it } from 'vitest';
import { connect, type TestClient } from '../../support/e2e/client/client.js';
import { type ClusterHost, PRODUCTION_TIMING, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const DEVICES = 20;

const hosts = useCluster({}, PRODUCTION_TIMING);

const ids = (group: string) => Array.from({ length: DEVICES }, (_, at) => `${group}-${at}`);

function switchOn({ broker }: ClusterHost, clientId: string): Promise<TestClient> {
  const will = { topic: `deaths/${clientId}`, payload: Buffer.from('dead'), qos: 1 as const, retain: false };
  return connect(broker, { clientId, will, version: 4 });
}

it('the wills of clean sessions outlive two stopped nodes, and are published unless their clients return', async () => {
  const [a, b, c] = hosts;
  const [gone, back, backAndLeft] = ['gone', 'back', 'left'].map(ids);
  const watcher = await connect(a.broker, { version: 5 });
  await watcher.subscribe('deaths/#');
  const deaths: string[] = [];
  watcher.handler = packet => {
    if (packet.cmd === 'publish') deaths.push(packet.topic.slice('deaths/'.length));
  };
  // The will of the client without an id would be due before the others.
  for (const clientId of ['', ...back, ...backAndLeft, ...gone]) await switchOn(b, clientId);

  await b.broker.stop();
  for (const clientId of back) await switchOn(a, clientId);
  for (const clientId of backAndLeft) await (await switchOn(c, clientId)).disconnect();
  await c.broker.stop();

  await eventually(() => expect(deaths).toEqual(expect.arrayContaining(gone)));
  await (await connect(a.broker)).publish('deaths/end', '');
  await eventually(() => expect(deaths).toContain('end'));
  expect(deaths.toSorted()).toEqual(['end', ...gone].toSorted());
});
