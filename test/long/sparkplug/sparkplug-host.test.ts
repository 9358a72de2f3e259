/** Independent programs: `sparkplug-client` is the edge node, and Eclipse Tahu is the host. All limits are the defaults. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { newClient } from 'sparkplug-client';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type Broker, useBroker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { PRODUCTION_TIMING, useCluster } from '../../support/e2e/cluster-host.js';
import { until } from '../../support/e2e/deadline.js';
import { lacksProgram } from '../../support/requirements.js';

const SET = { 'features.sparkplugAware': true };
const FOLDER = join(import.meta.dirname, '../../support/long/sparkplug');
const [EDGE_NODES, METRICS, ROUNDS] = [150, 760, 10];

const urlOf = ({ host, ports }: Broker) => `tcp://${host}:${ports.tcp}`;
const nameOf = (alias: number) => `Site/Area ${alias % 9}/Line ${alias % 4}/Filling machine/Tag ${alias}`;

/** Returns the lines that Tahu prints, as they arrive. */
async function startTahu(broker: Broker): Promise<string[]> {
  const { stdout: jars } = await promisify(execFile)('sh', [join(FOLDER, 'install-tahu.sh')]);
  const java = ['-Xmx768m', '-XX:+UseSerialGC', '-XX:TieredStopAtLevel=1', '-cp', `${jars.trim()}/*`];
  const child = spawn('java', [...java, join(FOLDER, 'Host.java'), urlOf(broker)]);
  const exited = once(child, 'exit');
  onTestFinished(async () => {
    child.kill('SIGKILL');
    await exited;
  });
  const lines: string[] = [];
  for (const input of [child.stdout, child.stderr])
    createInterface({ input }).on('line', line => lines.push(line));
  const watcher = await connect(broker);
  await watcher.subscribe('spBv1.0/STATE/scada', { qos: 1 });
  // The host announces itself when it has subscribed.
  await Promise.race([watcher.receive(), exited.then(() => expect.fail(lines.join('\n')))]);
  await watcher.disconnect();
  return lines;
}

/** Connects an edge node with one device. Its births name each metric, and its data has only aliases. */
async function startEdgeNode(broker: Broker, edgeNode: string) {
  const login = { clientId: edgeNode, username: '', password: '', keepalive: 120 };
  const client = newClient({ serverUrl: urlOf(broker), groupId: 'plant', edgeNode, ...login });
  onTestFinished(() => client.stop());
  await once(client, 'birth');
  const payload = (metrics: object[]) => ({ timestamp: Date.now(), metrics }) as never;
  const defined = (from: number) =>
    Array.from({ length: METRICS }, (_, at) => from + at).map(alias => ({
      name: nameOf(alias),
      alias,
      type: 'Double',
      value: 0,
      timestamp: Date.now(),
    }));
  return {
    client,
    beBorn() {
      client.publishNodeBirth(payload(defined(1)));
      client.publishDeviceBirth('filler', payload(defined(METRICS + 1)));
    },
    report(value: number) {
      client.publishNodeData(payload([{ alias: 1, type: 'Double', value }]));
      client.publishDeviceData('filler', payload([{ alias: METRICS + 1, type: 'Double', value }]));
    },
  };
}

describe.skipIf(lacksProgram('java', 'mvn')).each([1, 3])('on %i nodes', count => {
  const hosts = count === 1 ? [{ broker: useBroker({ set: SET }) }] : useCluster(SET, PRODUCTION_TIMING);

  it('Tahu asks none of 150 edge nodes for a rebirth after 15 MB of births', async () => {
    const nodeAt = (at: number) => hosts[at % count]!.broker;
    const lines = await startTahu(nodeAt(0));
    const commands = await connect(nodeAt(1));
    await commands.subscribe('spBv1.0/+/NCMD/#');
    const names = Array.from({ length: EDGE_NODES }, (_, at) => `edge-${at}`);
    const edgeNodes = await Promise.all(names.map((name, at) => startEdgeNode(nodeAt(at), name)));
    for (const edgeNode of edgeNodes) {
      edgeNode.beBorn();
      for (let round = 1; round <= ROUNDS; round++) edgeNode.report(round);
    }
    const data = () => lines.filter(line => line.startsWith('onDataMetric '));
    await until(
      'Tahu has all data',
      () => data().length === EDGE_NODES * ROUNDS * 2 || commands.unread.length > 0,
    );
    await commands.expectNoMore();
    const valuesOf = (source: string) => data().filter(line => line.split(' ')[1] === source);
    const wanted = (source: string, alias: number) =>
      Array.from({ length: ROUNDS }, (_, at) => `onDataMetric ${source} ${nameOf(alias)}=${at + 1}.0`);
    for (const name of names) {
      expect(valuesOf(`plant/${name}`)).toEqual(wanted(`plant/${name}`, 1));
      expect(valuesOf(`plant/${name}/filler`)).toEqual(wanted(`plant/${name}/filler`, METRICS + 1));
    }

    const late = await connect(nodeAt(2));
    await late.subscribe('$sparkplug/certificates/#');
    let bytes = 0;
    for (let left = 2 * EDGE_NODES; left > 0; left--)
      bytes += (await late.receive({ retain: true })).payload.length;
    expect(bytes).toBeGreaterThan(15_000_000);

    // The host notices a death, and asks for a rebirth when it has a reason.
    edgeNodes[0]!.client.client.stream.destroy();
    await until('Tahu has seen the will', () => lines.includes('onNodeDeathComplete plant/edge-0'));
    edgeNodes[1]!.client.publishDeviceData('unborn', { timestamp: Date.now(), metrics: [] });
    await commands.receive({ topic: 'spBv1.0/plant/NCMD/edge-1' });
  });
});
