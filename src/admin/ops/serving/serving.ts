import { z } from 'zod';
import type { HostId } from '../../../cluster/underlay/message.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { total, UNSERVED, UNSERVED_CLIENTS } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { HOST_PEER } from '../../../common/contract/hosts.js';
import { SLOW } from '../../../storage/kv/balance/cluster-view.js';
import type { ClusterState } from '../../control/cluster.js';
import type { FeatureContext, Hooks } from '../../control/control.js';
import { clean, type Finding, list, note, wrong } from '../../control/finding.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import type { WorkerThread } from '../../control/threads.js';
import { Gaps, Outages } from './gaps.js';
import {
  ABANDONED,
  CLOSE_FRONTENDS,
  GAP,
  REACH,
  REDIRECT_PUBLISHERS,
  SLOW_PEERS,
  type StoreReach,
} from './thread-messages.js';
import { ALL_RETAINED } from './unreached.js';
import { Unserved } from './unserved.js';

const SECOND_MS = 1_000;
/** A client that keeps trying is refused again within this time. */
const REFUSALS_SECONDS = Math.ceil((1.5 * TIMINGS.refuseAfterMs) / SECOND_MS);
/** A frontend may choose this node at any time, so frontends are sent away this often while it cannot serve them. */
const FRONTENDS_SECONDS = 10;

const span = z.object({ start: z.string(), end: z.string() });
const stateSchema = z.object({
  stores: z.array(
    z.object({ group: z.string(), unreached: z.array(span).readonly(), hasRetained: z.boolean().optional() }),
  ),
  /** The reason why other nodes serve stored sessions better. */
  cause: z.string().optional(),
  /** The number of CONNECTs that the stores have recently failed. */
  refused: z.number(),
});
const outageSchema = z.object({
  from: z.number(),
  startedAgoMs: z.number(),
  endedAgoMs: z.number(),
  wasGivenUp: z.boolean(),
});
type State = z.infer<typeof stateSchema>;

interface Store extends Omit<StoreReach, 'unreached'> {
  readonly unserved: Unserved;
  abandonedSeconds: number;
}

/** The feature's part in the main thread. While all is well, it sends nothing to other nodes. */
export class Serving implements Hooks {
  private readonly cluster: ClusterState;
  private readonly context: FeatureContext;
  private readonly requests;
  private readonly stores = new Map<WorkerThread, Store>();
  private readonly outages = new Outages();
  private readonly gaps = new Gaps();
  /** The stores of the other nodes, while a store of this one asks for them. */
  private others: State['stores'] = [];
  private isRequesting = false;
  private published = '[]';
  private redirectsPublishers = false;
  private slowPeers = '';
  /** The count of refused clients in each of the last seconds, oldest first. */
  private readonly refusals = [0];
  private timer: Closable | undefined;

  constructor(cluster: ClusterState, context: FeatureContext) {
    const { nodes, threads } = context;
    this.cluster = cluster;
    this.context = context;
    this.requests = nodes.serve('serving', {
      state: nodeRequest({ request: NOTHING, response: stateSchema, handle: (): State => this.state() }),
      outage: nodeRequest({
        request: outageSchema,
        response: NOTHING,
        handle: outage => this.onOutage(outage),
      }),
    });
    nodes.follow({
      join: () => undefined,
      refresh: event => {
        if (event.kind === 'gone' && event.reason === 'failed')
          this.outages.down(event.host.id, true, this.nowMs);
      },
    });
    threads.onReport(REACH, ({ unreached, ...store }, thread) => {
      if (!this.stores.has(thread))
        this.stores.set(thread, { ...store, unserved: new Unserved(), abandonedSeconds: 0 });
      this.stores.get(thread)!.unserved.report(unreached);
    });
  }

  open(): void {
    this.timer = everyTick(SECOND_MS, () => this.second());
  }

  stop(): void {
    this.timer?.close();
  }

  close(): void {
    this.stop();
  }

  private get nowMs(): number {
    return this.context.env.clock.monotonicMs();
  }

  private second(): void {
    const { refusals } = this;
    if (refusals.push(this.refusedSoFar()) > REFUSALS_SECONDS) refusals.shift();
    this.checkStores();
    this.reportOutages();
    if (this.context.config.cluster.disconnectUnserved) {
      this.abandonSessions();
      this.redirectPublishers();
    }
    this.checkGaps();
    this.publishSlowPeers();
  }

  // -- Stored sessions -----------------------------------------------------------------------------------------

  private checkStores(): void {
    const stores = [...this.stores.values()];
    const isInMinority = this.isInMinority();
    for (const { group, unserved } of stores) {
      const others = this.others
        .filter(one => one.group === group)
        .map(({ unreached, hasRetained }) => (hasRetained ? unreached : [...unreached, ALL_RETAINED]));
      unserved.second({ isInMinority, others });
    }
    if (stores.some(({ unserved }) => unserved.isRequesting)) void this.requestFromOthers();
    else this.others = [];
  }

  private async requestFromOthers(): Promise<void> {
    if (this.isRequesting) return;
    const { self } = this.context.nodes;
    const unlinked = this.unlinked();
    this.isRequesting = true;
    const among = ({ id }: { readonly id: HostId }) => id !== self.id && !unlinked.has(id);
    const { responses } = await this.requests.state.requestAll({}, { among });
    this.others = responses.flatMap(({ value }) => value.stores);
    this.isRequesting = false;
  }

  /** Returns the members to which a link has broken. Those of store threads do not count, because a disk may stall them. */
  private unlinked(): Set<HostId> {
    return new Set(this.brokenLinks().map(({ id }) => id));
  }

  private brokenLinks() {
    return this.cluster.links().links.filter(({ from, why }) => why !== '' && !from.startsWith('apply'));
  }

  private isInMinority(): boolean {
    const { nodes } = this.context;
    const [members, unlinked] = [nodes.members(), this.unlinked()];
    const reached = members.filter(({ id }) => !unlinked.has(id));
    return reached.length * 2 < members.length + (nodes.context?.lost().length ?? 0);
  }

  private abandonSessions(): void {
    const { threads, env } = this.context;
    const abandoned = [...this.stores].flatMap(([thread, store]) => {
      const spans = store.unserved.abandoned;
      store.abandonedSeconds = spans.length === 0 ? 0 : store.abandonedSeconds + 1;
      if (store.abandonedSeconds % FRONTENDS_SECONDS === 1 && !store.unserved.isSilent)
        threads.send(thread, CLOSE_FRONTENDS, undefined);
      return spans.length === 0 ? [] : [[thread.peer, spans] as const];
    });
    const form = JSON.stringify(abandoned);
    if (form === this.published) return;
    this.published = form;
    threads.publish(ABANDONED, new Map(abandoned));
    if (abandoned.length > 0)
      env.log.warn(
        { why: this.cause() },
        'this node disconnects the clients that need ranges which it cannot serve',
      );
  }

  private redirectPublishers(): void {
    const isOn = [...this.stores.values()].some(({ unserved }) => unserved.redirectsPublishers);
    if (isOn !== this.redirectsPublishers) this.context.threads.publish(REDIRECT_PUBLISHERS, isOn);
    this.redirectsPublishers = isOn;
  }

  private cause(): string | undefined {
    const worse = [...this.stores].filter(([, { unserved }]) => unserved.isWorseThanOthers);
    if (worse.length === 0) return undefined;
    const silent = worse.filter(([, { unserved }]) => unserved.isSilent).map(([{ name }]) => name);
    if (silent.length > 0) return `its thread ${list(silent)} does not respond, as when a disk stalls`;
    if (this.isInMinority()) return 'it reaches fewer than half of the nodes';
    const hosts = [...new Set(this.cluster.links().links.map(({ host }) => host))];
    const links = hosts.length === 0 ? '' : `, because its link to ${list(hosts)} is down`;
    return `it does not reach a leader that other nodes reach${links}`;
  }

  get unserved(): string | undefined {
    const reachesNothing = [...this.stores.values()].some(
      ({ group, unserved }) => group === '' && unserved.reachesNothing,
    );
    const cause = this.cause() ?? (reachesNothing ? 'it reaches no leader of their ranges' : undefined);
    return cause && `the node cannot serve stored sessions: ${cause}`;
  }

  // -- Clean sessions ------------------------------------------------------------------------------------------

  private publishSlowPeers(): void {
    const { context } = this;
    const slow = context.groups.all.flatMap(({ statuses }) =>
      statuses
        .view()
        .stores.filter(({ delays }) => delays?.slow === SLOW.PROCESS)
        .map(({ store }) => statuses.hostOf(store)),
    );
    const peers = context
      .hosts()
      .hosts.flatMap(({ id, number }) => (slow.includes(id) ? HOST_PEER + number : []));
    if (peers.join() === this.slowPeers) return;
    this.slowPeers = peers.join();
    context.threads.publish(SLOW_PEERS, peers);
  }

  private reportOutages(): void {
    const { outages, nowMs, context } = this;
    const broken = this.brokenLinks();
    for (const { id, from, isStalled } of broken)
      outages.down(id, isStalled && from.startsWith('mqtt'), nowMs);
    const { hosts } = context.hosts();
    const known = [...context.nodes.members(), ...(context.nodes.context?.lost() ?? [])];
    outages.second(host => {
      const isHost = ({ id }: { readonly id: HostId }) => id === host;
      return hosts.some(isHost) ? broken.some(isHost) : known.some(isHost);
    }, nowMs);
    for (const [host, outage] of outages.ended) {
      if (!hosts.some(({ id }) => id === host)) continue;
      const { startMs, endMs, wasGivenUp } = outage;
      const from = context.nodes.self.id;
      const request = { from, startedAgoMs: nowMs - startMs, endedAgoMs: nowMs - endMs, wasGivenUp };
      void this.requests.outage.request(host, request).then(({ kind }) => {
        if (kind === 'ok' && outages.ended.get(host) === outage) outages.ended.delete(host);
      });
    }
  }

  private onOutage({
    from,
    startedAgoMs,
    endedAgoMs,
    wasGivenUp,
  }: z.infer<typeof outageSchema>): Record<string, never> {
    const { nowMs } = this;
    this.gaps.report(from, { startMs: nowMs - startedAgoMs, endMs: nowMs - endedAgoMs, wasGivenUp }, nowMs);
    return {};
  }

  private checkGaps(): void {
    const { nodes, threads, env, config } = this.context;
    const endMs = this.gaps.second(nodes.members().length, this.nowMs);
    if (endMs === undefined || !config.cluster.disconnectUnserved) return;
    env.log.warn(
      {},
      'the other nodes had given this one up: it disconnects its clean QoS 1 and 2 subscribers, which may have missed messages',
    );
    for (const thread of threads.mqtt) threads.send(thread, GAP, this.nowMs - endMs);
  }

  // -- Findings ------------------------------------------------------------------------------------------------

  private refusedSoFar(): number {
    return total(this.context.threads.blocks, UNSERVED_CLIENTS + UNSERVED.REFUSED);
  }

  private state(): State {
    const stores = [...this.stores.values()]
      .filter(({ isProxy }) => !isProxy)
      .map(({ group, hasRetained, unserved: { unreached, isSilent } }) => ({
        group,
        unreached,
        hasRetained: hasRetained && !isSilent,
      }));
    return { stores, cause: this.cause(), refused: this.refusedSoFar() - this.refusals[0]! };
  }

  async findings(): Promise<Finding[]> {
    const { responses } = await this.requests.state.requestAll({});
    return responses.flatMap(({ name, value }) =>
      findingsOf(clean(name), value).map(one => ({ ...one, node: name })),
    );
  }
}

function findingsOf(name: string, { cause, refused }: State): Finding[] {
  const unserved = wrong(
    `${name} cannot serve stored sessions: ${clean(cause ?? '')}.`,
    'Restore its network or its disk. Meanwhile its clients need another node: let the load balancer check /readyz?strict=1.',
  );
  const refusing = note(
    `${name} has refused ${refused} ${refused === 1 ? 'connection' : 'connections'} in the last ${REFUSALS_SECONDS} s, because their sessions could not be stored.`,
    'The other findings usually name the cause. The log of that node names the clients.',
  );
  return [...(cause === undefined ? [] : [unserved]), ...(refused > 0 ? [refusing] : [])];
}
