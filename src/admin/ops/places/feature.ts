import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import type { ServiceView } from '../../../cluster/rpc/service-view.js';
import { MODULE } from '../../../common/contract/hosts.js';
import { kvService } from '../../../storage/kv/client/service.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { clean, list } from '../../control/finding.js';
import { nodeRequest } from '../../control/nodes.js';
import { TIMERS } from '../storage/timers.js';
import { Places, type TenantPlace } from './places.js';
import { placeFindings } from './places-doctor.js';
import { PLACES } from './thread.js';

const CHECK_MS = 200;
/** The interval between searches for tenants that are not in the group that a traffic directive names. */
const DIRECTIVES_MS = 2_000;
const WITH_STORE_THREADS = MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN;
/** The findings wait this long for the placements. Stores that do not answer are a finding of their own. */
const REPORT_MS = 4_000;

export const placesFeature = feature({
  name: 'places',
  start: context => new TenantMover(context),
  routes: async ({ places }) => (await import('./routes.js')).placeRoutes(places),
  async findings({ places, obstacleFor }) {
    const report = await TIMERS.inTime(places.report(), REPORT_MS);
    return report === undefined ? [] : placeFindings(report, obstacleFor);
  },
});

/**
 * Drives {@link Places} on one node. It tells the mqtt threads which store thread serves each tenant, and on the node
 * with the lowest id it also moves tenants. A node without `storage.groups` reads the placements only once, at its
 * start.
 */
export class TenantMover implements Hooks {
  readonly places: Places;
  private readonly context: FeatureContext;
  private readonly closed = new AbortController();
  private directives: ServiceView | undefined;
  private directivesCheckedMs = 0;

  constructor(context: FeatureContext) {
    this.context = context;
    context.nodes.follow({
      join: ({ rpc }) => {
        this.directives = rpc.view(kvService.name);
      },
      leftCluster: () => {
        this.directives = undefined;
      },
    });
    const { copied } = context.nodes.serve('places', {
      copied: nodeRequest({
        request: z.object({ tenant: z.string() }),
        response: z.object({ bytes: z.int().optional() }),
        handle: ({ tenant }) => ({ bytes: this.places.copiedBytesOf(tenant) }),
      }),
    });
    this.places = new Places({
      env: context.env,
      groups: context.groups.byName,
      sleep: this.sleep,
      hindrance: this.obstacleFor,
      directiveFor: tenant => this.directives?.directiveFor(tenant),
      requestCopiedBytes: async tenant =>
        (await copied.requestAll({ tenant })).responses.flatMap(({ value }) => value.bytes ?? [])[0],
      onChanged: places => this.announce(places),
    });
  }

  /** Resolves when the placements of tenants are known. */
  async open(): Promise<void> {
    const refreshing = this.places.refresh();
    // Without groups there is only one store thread, so the start need not wait for the result.
    if (this.places.groups.length === 0) return;
    await refreshing;
    void this.repeat(() => this.places.refresh());
    void this.repeat(() => this.move());
  }

  private async repeat(work: () => Promise<void>): Promise<void> {
    const { signal } = this.closed;
    while (!signal.aborted) {
      try {
        await this.sleep(CHECK_MS);
        await work();
      } catch (error) {
        if (!signal.aborted)
          this.context.env.log.error(
            { err: error },
            'cannot read or change the placement of tenants; retrying',
          );
      }
    }
  }

  private async move(): Promise<void> {
    const { places, context } = this;
    const { self, hosts } = context.hosts();
    const eligible = hosts.filter(({ groups }) =>
      places.groups.every(own => groups.some(({ name }) => name === own)),
    );
    if (eligible.some(({ id }) => id < self.id)) return;
    await places.finishMoves();
    const nowMs = context.env.clock.monotonicMs();
    if (nowMs - this.directivesCheckedMs < DIRECTIVES_MS) return;
    this.directivesCheckedMs = nowMs;
    if (this.directives?.traffic().length) await places.followDirectives();
  }

  private announce(places: Iterable<TenantPlace>): void {
    const { groups, env, threads } = this.context;
    const peers = new Map<string, number>();
    const unknown = new Set<string>();
    for (const { tenant, group } of places) {
      const peer = groups.peerOf(group);
      if (peer === undefined) unknown.add(group);
      else peers.set(tenant, peer);
    }
    if (unknown.size > 0)
      env.log.error(
        { groups: [...unknown] },
        'tenants of these groups are refused here: add them to storage.groups',
      );
    threads.publish(PLACES, peers);
  }

  readonly obstacleFor = (group: string): string | undefined => {
    const lacking = this.context
      .hosts()
      .hosts.filter(
        ({ modules, groups }) =>
          (modules & WITH_STORE_THREADS) !== 0 && !groups.some(({ name }) => name === group),
      );
    if (group === '' || lacking.length === 0) return undefined;
    return `storage.groups of ${list(lacking.map(({ name }) => clean(name)))} lacks ${group}: it has to be the same on all nodes`;
  };

  private readonly sleep = (ms: number): Promise<void> =>
    sleep(ms, undefined, { signal: this.closed.signal });

  stop(): void {
    this.close();
  }

  close(): void {
    this.closed.abort();
  }
}
