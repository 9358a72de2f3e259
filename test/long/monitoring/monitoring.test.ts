/** Events, alarms and the trace command on a real cluster. The last test takes the cluster's majority away. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { afterAll, expect, it } from 'vitest';
import type { ResultOf } from '../../../src/admin/api/calls.js';
import type { StatsReport } from '../../../src/admin/ops/monitor/reports.js';
import type { ClientEvent } from '../../../src/common/contract/events.js';
import { freePort } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const posted = new Map<unknown, ClientEvent>();
const port = await freePort();
const server = createServer(async (request, response) => {
  for (const event of (await json(request)) as ClientEvent[]) posted.set(event.id, event);
  response.end();
});
await once(server.listen(port, '127.0.0.1'), 'listening');
afterAll(() => server.close().closeAllConnections());

const hosts = useCluster({
  'events.sys': true,
  'events.webhook.url': `http://127.0.0.1:${port}/`,
  'limits.queueMessagesMax': 1,
  'threads.mqtt': 2,
});

const client = (at: number, options: object = {}) => connect(hosts[at].broker, { version: 5, ...options });
const alarms = async (at: number) =>
  (await hosts[at].ask<ResultOf<'GET /api/v1/alarms'>>('GET', '/api/v1/alarms')).items;

it("a subscriber on any node and the webhook get a client's events once each, up to the end of its session", async () => {
  const clientId = unique('device');
  const watchers = [await client(0), await client(2)];
  for (const watcher of watchers) await watcher.subscribe(`$SYS/brokers/+/clients/${clientId}/#`);
  const device = await client(1, { clientId, clean: false, expiry: 1 });
  await device.subscribe('t');
  await device.disconnect();
  const names = ['connected', 'subscribed', 'disconnected', 'session_ended'];
  for (const watcher of watchers) {
    const events = (await watcher.receiveTexts(names.length)).map(text => JSON.parse(text));
    expect(events.map(({ event }) => event)).toEqual(names);
    expect(events[0]).toMatchObject({
      node: 'b',
      sockport: hosts[1].broker.ports.tcp,
      ipaddress: '127.0.0.1',
    });
    expect(events[3]).toMatchObject({ reason: 'expired', queued_messages: 0 });
    await watcher.expectNoMore();
  }
  await eventually(() => {
    const own = [...posted.values()].filter(({ clientid }) => clientid === clientId);
    expect(own.map(({ event }) => event).sort()).toEqual(names.toSorted());
  });
});

it('a full queue raises an alarm in the API of another node, in the metrics and in the log', async () => {
  const [clientId, topic] = [unique('absent'), unique('t')];
  const absent = await client(0, { clientId, clean: false, expiry: 600 });
  await absent.subscribe(topic, { qos: 1 });
  await absent.disconnect();
  const writer = await client(1, { version: 4 });
  for (const payload of ['1', '2']) await writer.publish(topic, payload, { qos: 1 });
  await eventually(async () => {
    expect(await alarms(2)).toContainEqual(expect.objectContaining({ name: 'full-queues', node: 'b' }));
    expect(await hosts[1].broker.metric('shoalmq_alarms', /full-queues/)).toBe(1);
    expect(hosts[1].broker.log()).toContain('"alarm":"full-queues"');
    expect([...posted.values()]).toContainEqual(
      expect.objectContaining({ event: 'dropped', clientid: clientId }),
    );
    const { total } = await hosts[2].ask<StatsReport>('GET', '/api/v1/stats');
    expect(total).toMatchObject({ queuedMessages: 1, offlineSessions: 1, dropped: { queue_full: 1 } });
  });
});

it('the command follows a client of another node, and ends on time', async () => {
  const clientId = unique('traced');
  const device = await client(2, { clientId });
  const publishing = setInterval(() => void device.publish('home/light', 'on\u001b'), 100);
  const [text, lines] = await Promise.all([
    hosts[0].run('trace', clientId, '--for', '4s'),
    hosts[0].run('trace', '--topic', 'home/+', '--published', '--for', '4s', '--json'),
  ]).finally(() => clearInterval(publishing));
  expect(text.stdout).toMatch(
    new RegExp(`^[\\d:.]{12}  c  in +${clientId}  PUBLISH home/light QoS 0 "on\\\\u001b"$`, 'm'),
  );
  expect(text.stdout).toMatch(/dropped .* no subscription matches the topic$/m);
  const events = lines.stdout
    .trim()
    .split('\n')
    .map(line => JSON.parse(line));
  expect(new Set(events.map(({ kind }) => kind))).toEqual(new Set(['notice', 'in']));
  expect([text.code, events.at(-1).detail]).toEqual([0, 'the trace has ended']);
  expect(await hosts[0].run('trace', '--topic', 'a/#/b')).toMatchObject({
    stderr: expect.stringContaining('topic'),
  });
});

it('frozen nodes are named as missing, and the lost majority raises an alarm until they return', async () => {
  for (const host of hosts.slice(1)) host.signal('SIGSTOP');
  const quorumAlarms = async () => (await alarms(0)).filter(({ name }) => name === 'quorum');
  for (const path of ['stats', 'history', 'alarms'])
    expect(await hosts[0].ask('GET', `/api/v1/${path}`)).toMatchObject({ missing: ['b', 'c'] });
  await eventually(async () => expect(await quorumAlarms()).toMatchObject([{ node: 'a' }]));
  for (const host of hosts) host.signal('SIGCONT');
  await eventually(async () => expect(await quorumAlarms()).toEqual([]));
});
