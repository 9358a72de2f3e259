import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { ipOf, Network } from '../cluster/netns/network.js';
import { NetnsNode } from '../cluster/netns/node.js';
import { whatForbidsScenarios } from '../cluster/netns/required.js';
import { eventually } from './netns/fleet.js';
import { type Flows, Traffic } from './netns/traffic.js';

/**
 * Three brokers in network namespaces, on each a client that publishes to clients of all three, 50 messages a second and
 * flow at QoS 1, while nodes freeze and die and the network is cut. Clients reconnect by themselves.
 */

const CALM_MS = 60_000;
/** Everybody hears everybody so soon after healing. */
const HEALED_MS = 5_000;
/** For whoever is well, while another is not. */
const PAUSE_MS = 1_000;
/** The machine itself may stand still; what was measured is printed. */
const BUSY_MS = 1_000;
const CUT_MS = 12_000;
const FREEZE_MS = 4_000;

const forbidden = await whatForbidsScenarios();
const measured: string[] = [];
let network: Network;
let nodes: NetnsNode[];
let traffic: Traffic;

const ip = (at: number) => nodes[at]!.place.ip;
const between = (flows: Flows, hosts: readonly number[]) =>
  hosts.flatMap(from => hosts.map(to => flows.get(`${ip(from)}>${ip(to)}`)!));
const longest = (values: readonly number[]) => Math.max(...values);

/** All flows move. */
async function flowing(withinMs: number): Promise<number> {
  return eventually(withinMs, async () => {
    await traffic.report();
    await sleep(300);
    const silent = [...(await traffic.report())].filter(([, flow]) => flow.longestSilenceMs > 250);
    expect(silent.map(([name]) => name)).toEqual([]);
  });
}

/** Nothing that was acknowledged is missing between hosts that have lived all the time. */
async function expectWhole(hosts: readonly number[]): Promise<void> {
  await traffic.rest();
  for (const flow of between(await traffic.report(), hosts)) {
    expect(flow.sent).toBeGreaterThan(0);
    expect(flow).toMatchObject({ missing: 0, disordered: 0 });
  }
}

describe.skipIf(forbidden !== undefined)('messages between three nodes in network namespaces', () => {
  beforeAll(async () => {
    network = await Network.make();
    nodes = [];
    for (const number of [1, 2, 3]) {
      const place = await network.add(`n${number}`, number);
      await network.plugIn(place);
      const open = { 'listeners.tcp.host': place.ip, 'auth.anonymous': true };
      nodes.push(new NetnsNode(network, `n${number}`, place, [ipOf(1), ipOf(2)], open));
    }
    await Promise.all(nodes.map(node => node.start()));
  });
  beforeEach(async () => {
    traffic = await Traffic.begin(
      network,
      nodes.map(({ place }) => place.ip),
    );
    await flowing(CALM_MS);
  });
  afterEach(async context => {
    await traffic.end();
    await network.heal();
    if (context.task.result?.state !== 'fail') return;
    for (const node of nodes) console.error(`log of ${node.name}:\n${node.log()}`);
  });
  afterAll(async () => {
    for (const node of nodes) node.signal('SIGCONT');
    await Promise.all(nodes.map(node => node.stop()));
    await network.close();
    console.log(`messages in network namespaces:${measured.map(row => `\n  ${row}`).join('')}`);
  });

  it('a node that freezes holds up only what goes to it, and nothing is lost', async () => {
    nodes[2]!.signal('SIGSTOP');
    await sleep(FREEZE_MS);
    const others = between(await traffic.report(), [0, 1]);
    nodes[2]!.signal('SIGCONT');
    const pauseMs = longest(others.map(({ longestAckMs }) => longestAckMs));
    const backMs = await flowing(HEALED_MS + BUSY_MS);
    await expectWhole([0, 1, 2]);
    measured.push(
      `frozen for ${FREEZE_MS / 1000} s: others wait ${pauseMs} ms at most; all flows ${Math.round(backMs)} ms after`,
    );
    expect(pauseMs).toBeLessThan(PAUSE_MS + BUSY_MS);
  });

  it('a node that is killed holds up nobody else', async () => {
    await nodes[2]!.kill9();
    await sleep(FREEZE_MS);
    const others = between(await traffic.report(), [0, 1]);
    const pauseMs = longest(others.map(({ longestAckMs }) => longestAckMs));
    await expectWhole([0, 1]);
    measured.push(`kill -9: others wait ${pauseMs} ms at most`);
    expect(pauseMs).toBeLessThan(PAUSE_MS + BUSY_MS);
    await nodes[2]!.start();
  });

  it('a cut leaves each part working, and all hear each other after it', async () => {
    const [one, two, three] = nodes.map(({ place }) => place);
    await network.cut([one!, two!], [three!]);
    await sleep(CUT_MS);
    const pauseMs = longest(between(await traffic.report(), [0, 1]).map(({ longestAckMs }) => longestAckMs));
    await network.heal();
    const backMs = await flowing(HEALED_MS + BUSY_MS);
    await expectWhole([0, 1]);
    measured.push(
      `cut for ${CUT_MS / 1000} s: others wait ${pauseMs} ms at most; all hear each other ${Math.round(backMs)} ms after healing`,
    );
    expect(pauseMs).toBeLessThan(PAUSE_MS + BUSY_MS);
  });
});
