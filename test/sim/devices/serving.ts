import { Disconnector } from '../../../src/ops/serving/disconnector.js';
import { Gaps, Outages } from '../../../src/ops/serving/gaps.js';
import { unreachedRanges } from '../../../src/ops/serving/unreached.js';
import { Unserved } from '../../../src/ops/serving/unserved.js';
import { PEER } from '../sessions/front.js';
import type { WholeNode } from './node.js';

/** Feeds the product's decisions to disconnect subscribers, as ops/serving/serving.ts does. Questions to linked nodes take no time. */
export class SimServing {
  readonly #at: WholeNode;
  readonly #unserved = new Unserved();
  readonly #outages = new Outages();
  readonly #gaps = new Gaps();
  readonly #disconnector: Disconnector;

  constructor(at: WholeNode) {
    const { ranges, manager, wire } = at.store;
    const { directory } = ranges.inbox.proposer;
    this.#at = at;
    this.#disconnector = new Disconnector({ shard: at.shard, willPolicy: 'defer-will' });
    at.threads[PEER.STORE]!.every(1000, () =>
      this.#unserved.report(
        unreachedRanges(directory, manager.statuses.view(), ranges.raft.id, store => wire.reaches(store)),
      ),
    );
    at.threads[PEER.MAIN]!.every(1000, () => at.world.isFormed && this.#second());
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
    this.#unserved.second({ isInMinority, others: linked.map(({ serving }) => serving.#unserved.unreached) });
    this.#disconnector.abandon(new Map([[PEER.STORE, this.#unserved.abandoned]]));

    for (const other of world.others([this.#at, ...linked]))
      this.#outages.down(other.id, links.get(other.id)?.isStalled ?? true, nowMs);
    this.#outages.second(isDown, nowMs);
    for (const other of linked) {
      const outage = this.#outages.ended.get(other.id);
      if (this.#outages.ended.delete(other.id)) other.serving.#gaps.report(id, outage!, nowMs);
    }
    const endMs = this.#gaps.second(members.size, nowMs);
    if (endMs !== undefined) this.#disconnector.reportGap(nowMs - endMs);
  }
}
