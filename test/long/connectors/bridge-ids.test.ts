/** The client ids that the broker chooses for bridges, with real clusters and with nodes of the previous release. */
import { describe, expect, it } from 'vitest';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { bridgesOf } from '../../support/long/bridge-rig.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

const brokers = useBrokers();

async function startCentre(): Promise<Broker> {
  const centre = new Broker();
  brokers.push(centre);
  await centre.start();
  return centre;
}

function bridgeTo(centre: Broker, site: string) {
  const topics = [{ filter: 'commands', direction: 'in', remotePrefix: `${site}/` }];
  return bridgeSettings({ cloud: { url: `mqtt://127.0.0.1:${centre.ports.tcp}`, topics } }, true);
}

async function makeCluster(
  names: readonly string[],
  set: ReturnType<typeof bridgeTo>,
): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const name of names) hosts.push(await ClusterHost.make(name, hosts[0], set));
  brokers.push(...hosts.map(({ broker }) => broker));
  return hosts;
}

function connectedRow(broker: Broker, unlessOn?: string) {
  return eventually(async () => {
    const [row] = await bridgesOf(broker);
    expect([row!.state, row!.node === unlessOn]).toEqual(['connected', false]);
    return row!;
  });
}

it('two clusters with the same names get their own commands, and the id follows a bridge to another node', async () => {
  const centre = await startCentre();
  const sites = [
    await makeCluster(['a', 'b', 'c'], bridgeTo(centre, '0')),
    await makeCluster(['a'], bridgeTo(centre, '1')),
  ];
  await Promise.all(sites.map(hosts => startAll(hosts)));
  await expectReplicated(sites[0]!);
  const rows = await Promise.all(sites.map(([first]) => connectedRow(first!.broker)));
  expect(rows[0]!.clientId).not.toBe(rows[1]!.clientId);
  const survivors = sites.map(
    (hosts, at) => hosts.find(({ name }) => at === 1 || name !== rows[0]!.node)!.broker,
  );
  const machines = await Promise.all(
    survivors.map(broker => connect(broker, { clientId: 'machine', clean: false })),
  );
  for (const machine of machines) await machine.subscribe('commands', { qos: 1 });
  await sites[0]!.find(({ name }) => name === rows[0]!.node)!.broker.stop();
  const sender = await connect(centre);
  for (const site of ['0', '1']) await sender.publish(`${site}/commands`, site, { qos: 1 });
  for (const [at, machine] of machines.entries()) await machine.receive({ payload: `${at}` });
  expect((await connectedRow(survivors[0]!, rows[0]!.node)).clientId).toBe(rows[0]!.clientId);
});

describe.skipIf(lacksCommit(PREVIOUS_RELEASE))('a bridge of the previous release', () => {
  it('keeps its client id when its node is upgraded, and when that is renamed afterwards', async () => {
    const centre = await startCentre();
    const set = { ...bridgeTo(centre, '0'), 'admin.port': 0, 'node.name': 'first' };
    const site = new Broker({ set });
    brokers.push(site);
    const present = site.cli;
    site.cli = commandOf(PREVIOUS_RELEASE);
    await site.start();
    const { clientId } = await connectedRow(site);
    site.cli = present;
    for (const name of ['first', 'second']) {
      await site.stop();
      set['node.name'] = name;
      await site.launch();
      expect(await connectedRow(site)).toMatchObject({ node: name, clientId });
    }
  });
});
