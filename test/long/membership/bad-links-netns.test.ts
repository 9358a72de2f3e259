/** Links between five nodes in namespaces work in one direction, for one protocol, or only at times. No node is given up. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { placesOf } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { sleep } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { timeOf, useMeasurements } from '../../support/long/measurements.js';
import { useFleet } from '../../support/long/netns/fleet.js';

/** A dead node would be given up at least twice in this time. */
const FAULT_MS = 15 * TIMINGS.probeIntervalMs;
const LOSS_SHARE = 0.2;
const FLAPS = 3;
const FLAP_MS = 2.5 * TIMINGS.probeIntervalMs;

function expectFinding(node: NetnsNode, text: string): Promise<void> {
  return eventually(async () => expect(await node.findings()).toContainEqual(expect.stringContaining(text)));
}

function expectNoFinding(node: NetnsNode): Promise<void> {
  return eventually(async () => expect(await node.findings()).toEqual([]));
}

describe.skipIf(await lacksNamespaces())('five nodes in network namespaces stay one cluster', () => {
  const fleet = useFleet();
  const { nodes } = fleet;
  const measured = useMeasurements('bad links in network namespaces');
  let startMs = 0;
  beforeEach(() => {
    // A node that other tests starve of CPU would rightly be given up.
    for (const node of nodes) node.raisePriority();
    startMs = Date.now();
  });
  afterEach(async () => {
    await fleet.agree(nodes);
    expect(fleet.losses(startMs), 'nodes that were given up').toEqual([]);
  });

  it('when a link works in one direction only, and the doctor names the link', async () => {
    const [receiver, sender] = nodes;
    await fleet.network.dropFrom(receiver.place, [sender.place]);
    const finding = `The link to ${receiver.name} (${receiver.place.ip}:4800) works in one direction only`;
    const [named] = await Promise.all([timeOf(() => expectFinding(sender, finding)), sleep(FAULT_MS)]);
    await fleet.agree(nodes);
    await fleet.network.heal();
    const cleared = await timeOf(() => Promise.all([sender, receiver].map(expectNoFinding)));
    measured.push(`one direction: named by the doctor after ${named}; no finding ${cleared} after the heal`);
  });

  it.each([
    ['udp', ' is in the cluster, but TCP alone reaches it, UDP does not'],
    ['tcp', ', TCP does not (no answer)'],
  ] as const)(
    'when a firewall blocks %s for one node, and the doctor names the protocol',
    async (protocol, text) => {
      const [observer, walled] = [nodes[0], nodes[3]];
      await fleet.network.block(protocol, walled.place, placesOf(fleet.others([walled])));
      const named = await timeOf(() =>
        expectFinding(observer, `${walled.name} (${walled.place.ip}:4800)${text}`),
      );
      measured.push(`no ${protocol}: named by the doctor after ${named}`);
      await fleet.network.heal();
      await expectNoFinding(observer);
    },
  );

  it('when the link between two of them flaps', async () => {
    for (let flap = 0; flap < FLAPS; flap++) {
      await fleet.network.cut([nodes[0].place], [nodes[4].place]);
      await sleep(FLAP_MS);
      await fleet.network.heal();
      await sleep(FLAP_MS);
    }
  });

  it('when a fifth of all packets is lost', async () => {
    await Promise.all(nodes.map(({ place }) => fleet.network.lose(place, LOSS_SHARE)));
    await sleep(FAULT_MS);
    const dropped = await Promise.all(nodes.map(({ place }) => fleet.network.dropped(place)));
    await fleet.network.heal();
    expect(Math.min(...dropped), 'packets that each node has lost').toBeGreaterThan(0);
    measured.push(`20 % loss: ${dropped.reduce((sum, count) => sum + count)} packets lost`);
  });
});
