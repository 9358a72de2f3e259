/** Dead letters in a cluster whose majority runs the last release. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { readWhenThere } from '../../e2e/sink-suite.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { Operator } from '../../support/e2e/operator.js';
import { expectConnected } from '../../support/long/bridge-rig.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

/** This is more than a session holds by default, and takes several slices. */
const LETTERS = 1_100;

describe.skipIf(lacksCommit(PREVIOUS_RELEASE))('dead letters during an upgrade', () => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  it('are replicated to the old nodes, and are sent again under their ids', async () => {
    const server = new HttpServer();
    await server.start();
    onTestFinished(() => server.remove());
    server.statusOf = () => 500;
    const hook = { ...server.settings('hook'), topics: [{ filter: 'x' }], attemptsMax: 1 };
    for (const name of ['a', 'b', 'c'])
      hosts.push(await ClusterHost.make(name, hosts[0], name === 'c' ? bridgeSettings({ hook }, true) : {}));
    const [a, b, c] = hosts;
    a.broker.cli = b.broker.cli = commandOf(PREVIOUS_RELEASE);
    await startAll(hosts);
    await expectReplicated(hosts);
    await expectConnected(c.broker, 1);
    const device = await connect(c.broker, { version: 4 });
    for (let at = 0; at < LETTERS; at++) device.post('x', String(at), { qos: 1 });
    const operator = new Operator(c);
    await operator.sees('$bridge/dead/hook', { queuedMessages: LETTERS });
    await operator.sees('$bridge/hook', { queuedMessages: 0 });
    await c.broker.kill9();
    await eventually(async () => {
      const { body } = await new Operator(a).once('GET /clients/$bridge%2Fdead%2Fhook');
      expect(body.queuedMessages).toBe(LETTERS);
    });
    server.statusOf = () => 200;
    await c.broker.launch();
    await expectReplicated(hosts);
    await expectConnected(c.broker, 1);
    const letters = await operator.all('/dead-letters/messages', { source: 'hook', limit: 500 });
    expect((await c.run('dead-letters', 'resend', 'hook')).stdout).toMatch(/^sent 1,?100 dead letters again/);
    const records = await readWhenThere(server, 'hook', LETTERS);
    expect(records.map(({ id }) => id)).toEqual(letters.map(({ id }) => id));
    await operator.sees('$bridge/dead/hook', { queuedMessages: 0 });
    for (const { broker } of hosts) expect(broker.log()).not.toMatch(/"level":[56]0/);
  });
});
