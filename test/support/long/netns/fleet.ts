/** Five nodes in network namespaces, with the checks that the suites about membership share. */
import { afterAll, afterEach, beforeAll, beforeEach, expect } from 'vitest';
import { NetnsCluster } from '../../cluster/netns/cluster.js';
import type { MemberEvent, NetnsNode } from '../../cluster/netns/node.js';
import { eventually } from '../../e2e/deadline.js';
import { seconds } from '../measurements.js';

export const HOSTS = 5;

export class Fleet extends NetnsCluster {
  /** Repairs whatever an earlier test has left, even a failed one, and waits until the cluster is whole. */
  async repair(): Promise<void> {
    await this.network.heal();
    for (const node of this.nodes) node.signal('SIGCONT');
    await Promise.all(
      this.nodes.map(async node => {
        if (node.isRunning && (await node.members()).standing === 'member') return;
        await node.kill9();
        await node.start();
      }),
    );
    await this.agree(this.nodes);
  }

  /**
   * Kills the last node and plugs in another machine with the same IP address, which has run unreachable so far. Returns
   * both nodes and the time of the swap.
   */
  async replaceLast(): Promise<{ victim: NetnsNode; newcomer: NetnsNode; atMs: number }> {
    const victim = this.nodes.at(-1)!;
    const newcomer = this.nodeAt('newcomer', await this.network.add('newcomer', HOSTS), {});
    this.nodes[HOSTS - 1] = newcomer;
    await newcomer.start().finally(() => victim.kill9());
    const atMs = Date.now();
    await this.network.unplug(victim.place);
    await this.network.plugIn(newcomer.place);
    return { victim, newcomer, atMs };
  }

  /** Returns the id that each node reports for itself, by name. */
  async ids(): Promise<ReadonlyMap<string, number>> {
    const reports = await Promise.all(this.nodes.map(node => node.members()));
    return new Map(reports.map(({ self }) => [self.name, self.id]));
  }

  /**
   * Waits until all of `nodes` see exactly each other, alive and with the same identities, and list `lost` as lost.
   * Returns how long that took.
   */
  async agree(nodes: readonly NetnsNode[], lost: readonly NetnsNode[] = []): Promise<string> {
    const startMs = performance.now();
    const namesOf = (list: readonly { name: string }[]) => list.map(({ name }) => name).sort();
    await eventually(async () => {
      const reports = await Promise.all(nodes.map(node => node.members()));
      for (const report of reports) {
        const view = {
          standing: report.standing,
          members: namesOf(report.members),
          states: [...new Set(report.members.map(({ state }) => state))],
          lost: namesOf(report.lost),
        };
        expect(view, `the view of ${report.self.name}`).toEqual({
          standing: 'member',
          members: namesOf(nodes),
          states: ['alive'],
          lost: namesOf(lost),
        });
      }
      expect(new Set(reports.map(({ fingerprint }) => fingerprint)).size, 'one set of identities').toBe(1);
    });
    return seconds(performance.now() - startMs);
  }

  /** Returns the departures that the nodes have logged since `sinceMs`, in the form `n1: n3 failed`. */
  losses(sinceMs: number): string[] {
    return this.events(sinceMs, kind => kind !== 'joined');
  }

  joins(sinceMs: number): string[] {
    return this.events(sinceMs, kind => kind === 'joined');
  }

  private events(sinceMs: number, isSelected: (kind: MemberEvent['kind']) => boolean): string[] {
    return this.nodes.flatMap(node =>
      node.events
        .filter(({ atMs, kind }) => atMs >= sinceMs && isSelected(kind))
        .map(({ kind, host }) => `${node.name}: ${host} ${kind}`),
    );
  }

  /** Waits until each of `nodes` has logged `kind` about `host`. Returns when the first and the last did. */
  logged(
    nodes: readonly NetnsNode[],
    kind: MemberEvent['kind'],
    host: string,
    sinceMs: number,
  ): Promise<string> {
    return eventually(() => {
      const timesMs = nodes.map(node => {
        const event = node.events.find(one => one.atMs >= sinceMs && one.kind === kind && one.host === host);
        expect(event, `${node.name} logs that ${host} has ${kind}`).toBeDefined();
        return event!.atMs - sinceMs;
      });
      return `first ${seconds(Math.min(...timesMs))}, last ${seconds(Math.max(...timesMs))}`;
    });
  }
}

/** Starts all five nodes at once for the tests of the surrounding block. Each test begins with a whole cluster. */
export function useFleet(): Fleet {
  const fleet = new Fleet();
  beforeAll(() => fleet.open(Array.from({ length: HOSTS }, () => ({}))));
  beforeEach(() => fleet.repair());
  afterEach(context => {
    if (context.task.result?.state === 'fail') fleet.printLogs();
  });
  afterAll(() => fleet.close());
  return fleet;
}
