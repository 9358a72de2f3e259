import { DROP, DROPS, LINK_DROPS, WAIT, WAIT_TIMEOUTS } from '../../../../src/common/base/metrics.js';
import { rendezvousPick } from '../../../../src/common/base/rendezvous.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { until } from '../../e2e/deadline.js';
import { strictlyRising } from '../../model/life/client.js';
import type { Effects } from '../../model/life/history.js';
import { type Nodes, WATCHED_MS } from '../../model/life/rounds.js';
import type { WholeNode } from '../devices/node.js';
import { targetOf } from '../devices/wire.js';
import type { DeviceWorld } from '../devices/world.js';
import { TENANT } from '../sessions/front.js';

const WILL_PAYLOAD = /offline \d{7}/;

/** The simulated nodes as the rounds of test/support/model/life see them. */
export class SimSite implements Nodes {
  readonly world: DeviceWorld;
  readonly clock: Nodes['clock'];
  readonly receiveMaximum: number;
  /** The nodes that the load balancer offers to clients. */
  readonly serving: Set<WholeNode>;
  #watchedUntilMs = 0;
  readonly #willPublishers = new Map<string, number[]>();
  readonly #watched = new Set<WholeNode>();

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
      this.world.nodes.flatMap(({ id, node: { index }, counters: { values } }) => [
        [`${index}/${id}/slow_consumer`, values[DROPS + DROP.SLOW_CONSUMER]!],
        [`${index}/${id}/store_unavailable`, values[DROPS + DROP.STORE_UNAVAILABLE]!],
        [`${index}/${id}/superseded`, values[DROPS + DROP.SUPERSEDED]!],
        [`${index}/${id}/link_congested`, values[LINK_DROPS]!],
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
    const separated = this.world.givenUp.splice(0);
    const lostNodes = [...new Set(separated.map(([, lost]) => lost))];
    return separated.length > 0 ? { hasOutage: true, separated, lostNodes } : {};
  }

  /** Returns a map that goes on to collect the nodes which are asked to publish each will, by the will's payload. */
  watchWills(): ReadonlyMap<string, readonly number[]> {
    for (const one of this.world.nodes.filter(node => !this.#watched.has(node))) {
      this.#watched.add(one);
      for (const { frames } of one.mqtt.map(({ shard }) => shard)) {
        const onFrame = frames.onFrame.bind(frames);
        frames.onFrame = (peer, bytes, start, end) => {
          const will =
            bytes[start] === OP.INBOX_WILL && WILL_PAYLOAD.exec(bytes.toString('latin1', start, end))?.[0];
          if (will)
            this.#willPublishers.set(will, [...(this.#willPublishers.get(will) ?? []), one.node.index]);
          onFrame(peer, bytes, start, end);
        };
      }
    }
    return this.#willPublishers;
  }

  /** Returns the node that registers each of these client ids. */
  registrars(clientIds: readonly string[]): Map<string, number> {
    const ids = this.world.nodes.map(({ id }) => id);
    return new Map(clientIds.map(one => [one, ids.indexOf(rendezvousPick(`${TENANT}\0${one}`, ids)!)]));
  }

  /** Returns the node that has the backup of each clean session's will, by the will's payload. */
  willBackups(): Map<string, number> {
    const { nodes, processes } = this.world;
    // biome-ignore lint/complexity/useLiteralKeys: the field is private, and no client can learn the backup
    const wills = nodes.flatMap(({ dict }) => [...(dict['wills']?.all.values() ?? [])]);
    return new Map(
      wills.flatMap(({ message, backup }) =>
        backup ? [[WILL_PAYLOAD.exec(message)![0], processes.get(backup.host)!.node.index]] : [],
      ),
    );
  }
}
