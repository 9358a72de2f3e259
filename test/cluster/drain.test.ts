/** An operator drains nodes of a cluster behind a load balancer. The last test leaves only one node. */
import { expect, it } from 'vitest';
import { CleanClients, drain, expectInRotation, useLoadBalancer } from '../support/cluster/maintenance.js';
import { RoamingClients } from '../support/cluster/roaming-clients.js';
import { connect, unique } from '../support/e2e/client/client.js';
import { type ClusterHost, LARGE_QUEUES, storageNodesOf, useCluster } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const hosts = useCluster(LARGE_QUEUES);
const balancer = useLoadBalancer(hosts);

it('of two drains at the same moment one is refused, and it is allowed once the other is undone', async () => {
  const [, second, third] = storageNodesOf(hosts);
  const pair = [second!, third!];
  const ask = (host: ClusterHost) =>
    host.ask('POST', '/node/drain', { clientsPerSecond: 50, noticeSeconds: 600 });
  const outcomes = await Promise.allSettled(pair.map(ask));
  const refusals = outcomes.flatMap(outcome =>
    outcome.status === 'rejected' ? [String(outcome.reason)] : [],
  );
  expect(refusals).toEqual([expect.stringMatching(/is needed: .* is being drained/)]);
  if (outcomes[0]!.status === 'rejected') pair.reverse();
  await pair[0]!.ask('POST', '/node/undrain', {});
  await ask(pair[1]!);
  await pair[1]!.ask('POST', '/node/undrain', {});
});

it('a drain moves the persistent clients of a node elsewhere, and no message is lost', async () => {
  const [a, , c] = hosts;
  let target = c.broker;
  const clients = new RoamingClients();
  await clients.subscriber('flow', () => target);
  for (const qos of [1, 2] as const) clients.publisher('flow', qos, () => target);
  await clients.expectProgress();
  target = balancer;
  await drain(a, c, '--notice', '1');
  await clients.expectProgress();
  expect(await clients.settle()).toEqual([]);
  await eventually(async () => expect(await c.broker.metric('shoalmq_connections')).toBe(0));
  await c.ask('POST', '/node/undrain', {});
});

it('a rebalance spreads the clients over a node that serves again', LONG, async () => {
  const [a, , c] = hosts;
  const counts = async () => (await a.members()).members.slice(0, 3).map(({ load }) => load?.connections);
  await drain(a, c, '--notice', '0');
  await expectInRotation(balancer, 'a', 'b');
  const clients = new CleanClients(balancer, 'spread', 60);
  await eventually(async () => expect(await counts()).toEqual([30, 30, 0]));
  expect(await a.node('undrain', 'c')).toMatchObject({ code: 0, stdout: 'c serves again\n' });
  await expectInRotation(balancer, 'a', 'b', 'c');
  const { code, stdout, stderr } = await a.node('rebalance', '--rate', '20');
  expect({ code, stderr }).toEqual({
    code: 0,
    stderr: 'a share is 20 clients: a gives 10 of 30, b gives 10 of 30\n',
  });
  expect(stdout).toBe('a: 20 clients\nb: 20 clients\nc: 20 clients\n');
  await clients.end();
});

it('three nodes shrink to one, which has everything that was stored', LONG, async () => {
  const [last, second, first] = hosts;
  const topic = unique('kept');
  const session = { version: 5, clientId: unique('device'), clean: false, expiry: 600 } as const;
  const device = await connect(first.broker, session);
  await device.subscribe(`${topic}/#`, { qos: 1 });
  await device.disconnect();
  await last.kv('balancers', 'stop', 'replica-count');
  expect(await last.node('drain', first.name, '--for-good')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('"shoalmq kv balancers start replica-count"'),
  });
  await last.kv('balancers', 'start', 'replica-count');
  for (const host of [first, second]) {
    const publisher = await connect(host.broker, { version: 5 });
    await publisher.publish(`${topic}/${host.name}`, host.name, { qos: 1, retain: true });
    await drain(last, host, '--for-good', '--notice', '0');
    expect(await host.broker.stop()).toEqual({ code: 0, signal: null });
  }
  const back = await connect(last.broker, session);
  expect(back.connack.sessionPresent).toBe(true);
  expect(await back.receiveTexts(2)).toEqual(['c', 'b']);
  const reader = await connect(last.broker, { version: 5 });
  await reader.subscribe(`${topic}/#`, { qos: 1 });
  expect((await reader.receiveTexts(2)).sort()).toEqual(['b', 'c']);
  await reader.publish(`${topic}/a`, 'a', { qos: 1 });
  await back.receive({ payload: 'a' });
  expect(await last.node('drain', '--rate', '10')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('a is the last node that serves'),
  });
});
