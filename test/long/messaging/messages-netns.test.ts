/**
 * Each of three nodes in network namespaces has a client that publishes to clients of all three, 50 messages a second for
 * each flow at QoS 1, while a node freezes, dies or is cut off. The clients reconnect by themselves.
 */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { expectReplicated, expectWhole } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { timeOf, useMeasurements } from '../../support/long/measurements.js';
import { type Flow, Traffic } from '../../support/long/netns/traffic.js';

/** A flow sends this many messages in one probe interval. */
const MESSAGES = (50 * TIMINGS.probeIntervalMs) / 1_000;

describe.skipIf(await lacksNamespaces())('messages between three nodes in network namespaces', () => {
  const cluster = useNetnsCluster();
  const { nodes } = cluster;
  const measured = useMeasurements('messages in network namespaces');
  let traffic: Traffic;

  async function flowsBetween(some: readonly NetnsNode[]): Promise<Flow[]> {
    const flows = await traffic.report();
    return some.flatMap(from => some.map(to => flows.get(`${from.place.ip}>${to.place.ip}`)!));
  }

  /** Waits until every flow between `some` has delivered and acknowledged `count` messages that are not sent yet. */
  async function expectFlowing(some: readonly NetnsNode[], count = 1): Promise<void> {
    const before = await flowsBetween(some);
    await eventually(async () => {
      for (const [at, { highestAcked, highestReceived }] of (await flowsBetween(some)).entries())
        expect(Math.min(highestAcked, highestReceived)).toBeGreaterThanOrEqual(before[at].sent + count);
    });
  }

  /** Stops publishing, and waits until every message between `some` is acknowledged and has arrived in order. */
  async function expectComplete(some: readonly NetnsNode[]): Promise<void> {
    traffic.stopPublishing();
    await eventually(async () => {
      for (const flow of await flowsBetween(some))
        expect(flow).toMatchObject({ acked: flow.sent, received: flow.sent, disordered: 0 });
    });
  }

  async function longestWait(some: readonly NetnsNode[]): Promise<string> {
    const waitsMs = (await flowsBetween(some)).map(({ longestAckMs }) => longestAckMs);
    return `the others wait at most ${Math.max(...waitsMs)} ms for a PUBACK`;
  }

  function expectLost(victim: NetnsNode): Promise<void> {
    return eventually(async () => {
      for (const node of cluster.others([victim]))
        expect((await node.members()).lost).toMatchObject([{ name: victim.name }]);
    });
  }

  beforeEach(async () => {
    await Promise.all(nodes.filter(node => !node.isRunning).map(node => node.start()));
    await expectWhole(nodes);
    await expectReplicated(nodes);
    traffic = await Traffic.start(
      cluster.network,
      nodes.map(({ place }) => place.ip),
    );
    await expectFlowing(nodes);
  });
  afterEach(() => traffic.end());

  it('a frozen node delays only its own messages, and loses none', async () => {
    const others = nodes.slice(0, 2);
    nodes[2].signal('SIGSTOP');
    await expectFlowing(others, MESSAGES);
    expect((await nodes[0].members()).lost, 'the others went on before they gave it up').toEqual([]);
    const wait = await longestWait(others);
    nodes[2].signal('SIGCONT');
    measured.push(
      `frozen: ${wait}; all flows move ${await timeOf(() => expectFlowing(nodes))} after SIGCONT`,
    );
    await expectComplete(nodes);
  });

  it('a killed node does not stop the messages between the others', async () => {
    const others = nodes.slice(0, 2);
    await nodes[2].kill9();
    await expectFlowing(others, MESSAGES);
    await expectLost(nodes[2]);
    await expectFlowing(others, MESSAGES);
    measured.push(`kill -9: ${await longestWait(others)}`);
    await expectComplete(others);
  });

  it('a cut leaves each part working, and all flows resume after it', async () => {
    const others = nodes.slice(0, 2);
    await cluster.isolate([nodes[2]]);
    await expectLost(nodes[2]);
    await expectFlowing(others, MESSAGES);
    await expectFlowing([nodes[2]]);
    const wait = await longestWait(others);
    await cluster.network.heal();
    measured.push(`cut: ${wait}; all flows move ${await timeOf(() => expectFlowing(nodes))} after the heal`);
    await expectComplete(others);
  });
});
