/** Export and apply, settings for all tenants and delivery events, during a rolling upgrade from the previous release. */
import { expect, it } from 'vitest';
import type { EventPage } from '../../src/archive/timeline.js';
import { runInProcess } from '../cli/in-process.js';
import { ApiClient } from '../e2e/api-client.js';
import { useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import { HttpServer } from '../e2e/http-target.js';
import { readWhenThere } from '../e2e/sink-suite.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from './old-releases.js';

const brokers = useBrokers();
const SETTINGS = { 'threads.mqtt': 1 };
const FOLLOWING = { 'events.sys': true, 'events.deliveryTopics': 'down/#' };
const TRACKER = { version: 5, clientId: 'tracker', clean: false, expiry: 3600 } as const;
const BASIC =
  "tenants: { acme: { quotas: { connectionsMax: 7 } } }\nqueues: { crew: { filter: 'jobs/#' } }\n";

const run = ({ dataDir }: ClusterHost, line: string, input = '') =>
  runInProcess([...line.split(' '), '--set', `node.dataDir=${dataDir}`], '.', input);

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  'refuses what an old node would ignore, until the upgrade is complete',
  async ({ onTestFinished }) => {
    const target = new HttpServer();
    await target.start();
    onTestFinished(() => target.remove());
    const sink = { ...target.settings('all'), allTenants: true, topics: [{ filter: 'up/#' }] };
    const sections = [
      "accessRules: [{ allTenants: true, rules: ['deny all private/#'] }]\n",
      `bridges: { all: ${JSON.stringify(sink)} }\n`,
      "archive: { tenants: [{ tenant: default, filters: ['$SYS/brokers/#'] }] }\n",
    ];
    const hosts = [await ClusterHost.make('a', undefined, { ...SETTINGS, ...FOLLOWING })];
    hosts.push(await ClusterHost.make('b', hosts[0], { ...SETTINGS, ...FOLLOWING }));
    hosts.push(await ClusterHost.make('old', hosts[0], SETTINGS));
    const [a, , old] = hosts;
    brokers.push(...hosts.map(({ broker }) => broker));
    const { cli } = old.broker;
    old.broker.cli = commandOf(PREVIOUS_RELEASE);
    await startAll(hosts);
    await expectReplicated(hosts);

    const expectRefusals = async () => {
      const { code, stderr } = await run(a, 'apply -', BASIC + sections.join(''));
      expect([code, stderr.match(/line \d.*upgrade/g)?.length], stderr).toEqual([1, sections.length]);
    };
    await expectRefusals();
    expect((await run(a, 'export')).stdout).not.toContain('acme');
    expect(await run(a, 'apply -', BASIC)).toMatchObject({ code: 0 });
    const exported = (await run(a, 'export')).stdout;
    expect(exported).toMatch(/acme.*crew/s);
    expect((await run(a, 'apply - --check', exported)).code).toBe(0);
    await eventually(async () =>
      expect(
        (await new ApiClient(old.broker).send('GET /api/v1/tenants/acme')).body.quotas.connectionsMax,
      ).toBe(7),
    );
    // The old node would ignore If-Match, and would take a denial for all tenants for something else.
    for (const line of ['export', 'apply -'])
      expect(await run(old, line, sections[0])).toMatchObject({
        code: 1,
        stdout: '',
        stderr: expect.stringContaining('upgraded node'),
      });

    // Only a new node reports an acknowledgement, and no node reports a wrong outcome.
    const backend = await connect(old.broker, { version: 5 });
    await backend.subscribe(['$SYS/brokers/+/clients/+/delivered', '$SYS/brokers/+/clients/+/undelivered']);
    const send = async (host: ClusterHost, topic: string) => {
      const tracker = await connect(host.broker, TRACKER);
      await tracker.subscribe('down/#', { qos: 1 });
      await backend.publish(topic, 'x', { qos: 1 });
      await tracker.receive();
      await tracker.ping();
      await tracker.disconnect();
    };
    await send(old, 'down/old');
    await send(a, 'down/new');
    expect(JSON.parse(String((await backend.receive()).payload))).toMatchObject({
      event: 'delivered',
      node: 'a',
    });
    await backend.publish('down/expires', 'x', { qos: 1, properties: { messageExpiryInterval: 1 } });
    await backend.publish('down/waits', 'x', { qos: 1 });

    // A node that is down may return with its old release.
    await old.broker.stop();
    await expectRefusals();
    old.broker.cli = cli;
    await old.broker.launch();
    await expectWhole(hosts);
    await eventually(async () =>
      expect(await run(old, 'apply - --start-bridges', BASIC + sections.join(''))).toMatchObject({ code: 0 }),
    );
    for (const { broker, name } of hosts) {
      const device = await connect(broker, { version: 5 });
      await eventually(async () => expect(await device.publish('private/x', 'x', { qos: 1 })).toBe(0x87));
      await new ApiClient(broker).send('POST /api/v1/publish', {
        tenant: name,
        topic: 'up/1',
        payload: '',
        qos: 1,
      });
    }
    expect((await readWhenThere(target, 'all', 3)).map(({ tenant }) => tenant).sort()).toEqual([
      'a',
      'b',
      'old',
    ]);
    await eventually(async () => {
      const page: EventPage = (
        await new ApiClient(a.broker).send('GET /api/v1/archive/timeline?clientId=tracker')
      ).body;
      expect(page.items).toContainEqual(expect.objectContaining({ topic: 'down/waits', state: 'waiting' }));
      expect(page.gaps).toContainEqual(expect.objectContaining({ reason: 'not-recording' }));
    });
  },
);
