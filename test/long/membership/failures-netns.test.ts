/** Nodes of a cluster of five in network namespaces die, freeze, restart and are evicted. The others agree on each event. */
import { describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { sleep } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { useMeasurements } from '../../support/long/measurements.js';
import { HOSTS, useFleet } from '../../support/long/netns/fleet.js';

/** This is longer than a join, a probe and a round of gossip take. */
const STAYS_OUT_MS = 4 * TIMINGS.probeIntervalMs;

describe.skipIf(await lacksNamespaces())('five nodes in network namespaces', () => {
  const fleet = useFleet();
  const { nodes } = fleet;
  const measured = useMeasurements('failures in network namespaces');

  /** Checks that each of `observers` has logged exactly one departure since `sinceMs`: that of `victim`. */
  function expectOnlyLoss(observers: NetnsNode[], victim: NetnsNode, kind: string, sinceMs: number): void {
    expect(fleet.losses(sinceMs)).toEqual(observers.map(({ name }) => `${name}: ${victim.name} ${kind}`));
  }

  it('each declare a killed node dead once', async () => {
    const [victim, others] = [nodes[2], fleet.others([nodes[2]])];
    const atMs = Date.now();
    await victim.kill9();
    measured.push(`kill -9: declared dead by the ${await fleet.logged(others, 'failed', victim.name, atMs)}`);
    await fleet.agree(others, [victim]);
    expectOnlyLoss(others, victim, 'failed', atMs);
  });

  it('declare a frozen node dead, and take it back with its identity', async () => {
    const [victim, others] = [nodes[3], fleet.others([nodes[3]])];
    const ids = await fleet.ids();
    const atMs = Date.now();
    victim.signal('SIGSTOP');
    const declared = await fleet.logged(others, 'failed', victim.name, atMs);
    await fleet.agree(others, [victim]);
    victim.signal('SIGCONT');
    measured.push(
      `SIGSTOP: declared dead by the ${declared}; back ${await fleet.agree(nodes)} after SIGCONT`,
    );
    expect(await fleet.ids(), 'no node has restarted').toEqual(ids);
    expectOnlyLoss(others, victim, 'failed', atMs);
  });

  it('replace a dead node by another machine that takes its address', async () => {
    const { victim, newcomer, atMs } = await fleet.replaceLast();
    const others = fleet.others([newcomer]);
    measured.push(
      `address reused: replaced by the ${await fleet.logged(others, 'replaced', victim.name, atMs)}`,
    );
    await fleet.agree(nodes);
    expectOnlyLoss(others, victim, 'replaced', atMs);
  });

  it('find each other with new identities after all have restarted at once', async () => {
    const before = [...(await fleet.ids()).values()];
    await Promise.all(nodes.map(node => node.kill9()));
    await Promise.all(nodes.map(node => node.start()));
    measured.push(
      `restart of all: one cluster ${await fleet.agree(nodes)} after the last has opened its port`,
    );
    expect(new Set([...before, ...(await fleet.ids()).values()]).size).toBe(2 * HOSTS);
  });

  it('keep a node out that an operator has evicted, until it restarts', async () => {
    const [victim, others] = [nodes[3], fleet.others([nodes[3]])];
    const atMs = Date.now();
    await nodes[0].evict(victim.name);
    const evicted = await fleet.logged(others, 'evicted', victim.name, atMs);
    await eventually(async () => expect((await victim.members()).standing).toBe('evicted'));
    await fleet.agree(others);
    await sleep(STAYS_OUT_MS);
    await fleet.agree(others);
    expect(fleet.joins(atMs)).toEqual([]);
    expectOnlyLoss(others, victim, 'evicted', atMs);
    await victim.stop();
    await victim.start();
    measured.push(`eviction: out on the ${evicted}; back ${await fleet.agree(nodes)} after its restart`);
  });
});
