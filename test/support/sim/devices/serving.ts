import { Disconnector } from '../../../../src/admin/ops/serving/disconnector.js';
import { Gaps, Outages } from '../../../../src/admin/ops/serving/gaps.js';
import { ALL_RETAINED, unreachedRanges } from '../../../../src/admin/ops/serving/unreached.js';
import { Unserved } from '../../../../src/admin/ops/serving/unserved.js';
import { PEER } from '../sessions/front.js';
import type { WholeNode } from './node.js';

/** Feeds the product's decisions to disconnect clients, as ops/serving/serving.ts does. Questions to linked nodes take no time. */
export class SimServing {
  readonly #at: WholeNode;
  /** The state of each store, by its peer number. */
  readonly #unserved = new Map<number, Unserved>();
  readonly #outages = new Outages();
  readonly #gaps = new Gaps();
  readonly #disconnectors: readonly Disconnector[];

  constructor(at: WholeNode) {
    this.#at = at;
    this.#disconnectors = at.mqtt.map(({ shard }) => new Disconnector({ shard, willPolicy: 'defer-will' }));
    for (const [number, { ranges, manager, wire, thread }] of at.stores.entries()) {
      const { directory } = ranges.inbox.proposer;
      const unserved = new Unserved();
      const reaches = (store: number) => wire!.reaches(store) || manager.statuses.hostOf(store) === at.id;
      this.#unserved.set(at.storePeers[number]!, unserved);
      const unreached = (of: typeof directory, all?: typeof ALL_RETAINED) =>
        unreachedRanges(of, manager.statuses.view(), ranges.raft.id, reaches, all);
      const retained = () => (number === 0 ? unreached(ranges.retain.proposer.directory, ALL_RETAINED) : []);
      thread.every(1000, () => unserved.report([...unreached(directory), ...retained()]));
    }
    at.threads[PEER.MAIN]!.every(1000, () => at.world.isFormed && this.#second());
  }

  #onEachThread(work: (disconnector: Disconnector) => void): void {
    for (const [at, { thread }] of this.#at.mqtt.entries()) thread.post(() => work(this.#disconnectors[at]!));
  }

  #second(): void {
    const { id, world, linkSets, members } = this.#at;
    const { nowMs } = world.time;
    const links = new Map(
      linkSets
        .get(PEER.MQTT)!
        .states()
        .map(link => [link.id, link]),
    );
    const isDown = (host: number) => links.get(host)?.isUp !== true;
    const linked = world.nodes.filter(other => !isDown(other.id));
    const isInMinority = 2 * (linked.length + 1) < world.nodes.length;
    const others = linked.map(({ serving }) => serving!.#unserved.get(PEER.STORE)!.unreached);
    for (const unserved of this.#unserved.values()) unserved.second({ isInMinority, others });
    const abandoned = new Map([...this.#unserved].map(([peer, unserved]) => [peer, unserved.abandoned]));
    this.#onEachThread(disconnector => disconnector.abandon(abandoned));
    const redirects = [...this.#unserved.values()].some(({ redirectsPublishers }) => redirectsPublishers);
    this.#onEachThread(disconnector => disconnector.redirectPublishers(redirects));

    for (const other of world.others([this.#at, ...linked]))
      this.#outages.down(other.id, links.get(other.id)?.isStalled ?? true, nowMs);
    this.#outages.second(isDown, nowMs);
    for (const other of linked) {
      const outage = this.#outages.ended.get(other.id);
      if (this.#outages.ended.delete(other.id)) other.serving!.#gaps.report(id, outage!, nowMs);
    }
    const endMs = this.#gaps.second(members.size, nowMs);
    if (endMs !== undefined) this.#onEachThread(disconnector => disconnector.reportGap(nowMs - endMs));
  }
}
