/** Stored rules without a chain, in a cluster and beside the previous release. */
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { loginCode } from '../../support/e2e/definitions.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';

const brokers = useBrokers();

const put = (broker: Broker, subject: string, permission: string, topic: string) =>
  new ApiClient(broker).send(`PUT /api/v1/access-rules/${subject}`, {
    rules: [{ permission, action: 'all', topic }],
  });

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  'apply on all nodes, guard the clients of every node, and need a quorum',
  async () => {
    const hosts: ClusterHost[] = [];
    for (const name of ['a', 'b', 'old'])
      hosts.push(await ClusterHost.make(name, hosts[0], { 'threads.mqtt': 1, 'admin.port': 0 }));
    const [a, b, old] = hosts.map(({ broker }) => broker);
    brokers.push(a, b, old);
    old.cli = commandOf(PREVIOUS_RELEASE);
    await startAll(hosts);
    await expectReplicated(hosts);

    const device = await connect(b, { version: 5, clientId: 'device' });
    expect((await put(a, 'all', 'deny', 'private')).status).toBe(200);
    await eventually(async () =>
      expect(await device.subscribe(['private', 'other'], { qos: 1 })).toEqual([0x87, 1]),
    );
    const { status, body } = await put(a, 'users/ann', 'allow', 'public');
    expect([status, body.error]).toEqual([409, expect.stringContaining('such as device.')]);

    expect((await put(old, 'all-tenants/all', 'deny', 'secret')).status).toBe(200);
    await eventually(async () => expect(await device.subscribe('secret', { qos: 1 })).toEqual([0x87]));

    await Promise.all([a.kill9(), old.kill9()]);
    await eventually(async () => expect(await loginCode(b)).toBe(0x88));
    await device.ping();
  },
);
