import { DROP, DROPS, LINK_DROPS, WAIT, WAIT_TIMEOUTS } from '../../../src/base/metrics.js';
import { until } from '../../e2e/deadline.js';
import { strictlyRising } from '../../model/life/client.js';
import type { Effects } from '../../model/life/history.js';
import type { Nodes } from '../../model/life/rounds.js';
import type { WholeNode } from '../devices/node.js';
import { targetOf } from '../devices/wire.js';
import type { DeviceWorld } from '../devices/world.js';

/** After a fault, replays and repeats get this long to make a true state false again. */
const WATCHED_MS = 12_000;

/** The simulated nodes as the rounds of test/model/life see them. */
export class SimSite implements Nodes {
  readonly world: DeviceWorld;
  readonly clock: Nodes['clock'];
  readonly receiveMaximum: number;
  /** The nodes that the load balancer offers to clients. */
  readonly serving: Set<WholeNode>;
  #watchedUntilMs = 0;

  constructor(world: DeviceWorld) {
    this.world = world;
    this.clock = strictlyRising(world.clock);
    this.receiveMaximum = world.random.pick([2, 200, 200]);
    this.serving = new Set(world.nodes);
  }

  readonly route: Nodes['route'] = (_, preferred) => {
    const { nodes } = this.world;
    const inTurn = nodes.map((_, at) => nodes[(preferred + at) % nodes.length]!);
    const found = inTurn.find(one => this.serving.has(one));
    return found && { node: found.node.index, target: targetOf(found) };
  };

  note(words: string): void {
    this.world.note('clients', words);
  }

  setFlushDelay(ms: number): void {
    for (const node of this.world.nodes) this.world.delayFlushes(node, ms);
  }

  async drops(): Promise<Map<string, number>> {
    return new Map(
      this.world.nodes.flatMap(({ id, counters: { values } }) => [
        [`${id}/slow_consumer`, values[DROPS + DROP.SLOW_CONSUMER]!],
        [`${id}/store_unavailable`, values[DROPS + DROP.STORE_UNAVAILABLE]!],
        [`${id}/superseded`, values[DROPS + DROP.SUPERSEDED]!],
        [`${id}/link_congested`, values[LINK_DROPS]!],
      ]),
    );
  }

  async timeouts(): Promise<number> {
    const claims = [...this.world.processes.values()].reduce((sum, { dict }) => sum + dict.claimTimeouts, 0);
    return Object.values(WAIT).reduce<number>((sum, wait) => sum + this.count(WAIT_TIMEOUTS + wait), claims);
  }

  /** Returns the sum of a counter over all processes. */
  count(slot: number): number {
    return [...this.world.processes.values()].reduce((sum, { counters }) => sum + counters.values[slot]!, 0);
  }

  /** Waits until all nodes know each other and serve clients again. */
  async whole(): Promise<void> {
    const { nodes } = this.world;
    const isBack = (one: WholeNode) => one.isReady && one.hostList.hosts.length === nodes.length - 1;
    await until('all nodes are back', () => nodes.every(isBack), this.clock);
    for (const node of nodes) this.serving.add(node);
    this.#watchedUntilMs = this.clock.now() + WATCHED_MS;
  }

  async review(): Promise<Effects> {
    await this.clock.sleep(this.#watchedUntilMs - this.clock.now());
    const lostNodes = [...this.world.givenUp];
    this.world.givenUp.clear();
    return lostNodes.length > 0 ? { hasGaps: true, lostNodes } : {};
  }
}
