/** The network of five nodes in namespaces is cut into parts. Each part sees only itself, and all merge after the heal. */
import { describe, expect, it } from 'vitest';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { eventually } from '../../support/e2e/deadline.js';
import { useMeasurements } from '../../support/long/measurements.js';
import { useFleet } from '../../support/long/netns/fleet.js';

/** Returns the log events in which each node of one part names each node of the other. */
function across(left: readonly NetnsNode[], right: readonly NetnsNode[], kind: string): string[] {
  const both = (a: NetnsNode, b: NetnsNode) => [
    `${a.name}: ${b.name} ${kind}`,
    `${b.name}: ${a.name} ${kind}`,
  ];
  return left.flatMap(a => right.flatMap(b => both(a, b))).sort();
}

describe.skipIf(await lacksNamespaces())('five nodes in network namespaces', () => {
  const fleet = useFleet();
  const { nodes } = fleet;
  const measured = useMeasurements('partitions in network namespaces');

  it('that are cut into 2 and 3 lose and find each other exactly once', async () => {
    const ids = await fleet.ids();
    const atMs = Date.now();
    const [left, right] = [nodes.slice(0, 2), nodes.slice(2)];
    await fleet.isolate(left);
    const apart = await Promise.all([fleet.agree(left, right), fleet.agree(right, left)]);
    // The cut heals at once, so that the fresh rumours of each part about the other still cross it.
    await fleet.network.heal();
    measured.push(
      `2 and 3: apart after ${apart.join(' and ')}; one cluster ${await fleet.agree(nodes)} after the heal`,
    );
    expect(await fleet.ids(), 'no node has restarted').toEqual(ids);
    await eventually(() => expect(fleet.joins(atMs).sort()).toEqual(across(left, right, 'joined')));
    expect(fleet.losses(atMs).sort()).toEqual(across(left, right, 'failed'));
  });

  it('whose seeds are dead find each other after a cut by the addresses that they remember', async () => {
    const [seeds, left, right] = [nodes.slice(0, 2), nodes.slice(2, 3), nodes.slice(3)];
    await Promise.all(seeds.map(node => node.kill9()));
    await fleet.agree([...left, ...right], seeds);
    const atMs = Date.now();
    await fleet.isolate(left);
    const apart = await Promise.all([
      fleet.agree(left, [...seeds, ...right]),
      fleet.agree(right, [...seeds, ...left]),
    ]);
    await fleet.network.heal();
    const healed = await fleet.agree([...left, ...right], seeds);
    measured.push(
      `1 and 2 without seeds: apart after ${apart.join(' and ')}; one cluster ${healed} after the heal`,
    );
    expect(fleet.losses(atMs).sort()).toEqual(across(left, right, 'failed'));
  });
});
