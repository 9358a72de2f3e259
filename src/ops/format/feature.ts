/**
 * The storage format of a lone node. It stays as it is after an upgrade, so that the node can go back
 * (kv/balance/conversion.ts). This feature names the settings that need a newer one, and raises it on request.
 *
 * Each range rises by one entry of its own log, as in a cluster. The node therefore serves its clients meanwhile,
 * and an interrupted request loses nothing and can be repeated.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { TIMINGS } from '../../base/timings.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import type { Finding } from '../../control/finding.js';
import { RANGE_VERSION } from '../../kv/replicated/records.js';
import { prefixOf } from '../../records/records.js';
import { TENANT } from '../../records/tenants.js';
import { recordsFeature } from '../records/feature.js';
import { formatFindings, type OwnSettings } from './findings.js';
import { RAISE_FORMAT, READ_FORMAT } from './thread-messages.js';

const POLL_MS = 50;
/** The findings wait this long for a store, and then use its previous answer. */
const FINDINGS_WAIT_MS = 1000;

export const formatFeature = feature({
  name: 'format',
  start: context => new StorageFormat(context),
  routes: async format => (await import('./routes.js')).formatRoutes(format),
  findings: format => format.findings(),
});

export class StorageFormat implements Hooks {
  readonly isLone: boolean;
  private readonly context: FeatureContext;
  private readonly tenants = new Map<string, OwnSettings>();
  /** The lowest range version that the stores have reported last. */
  private knownVersion: number | undefined;

  constructor(context: FeatureContext) {
    this.context = context;
    this.isLone = context.cluster === undefined;
    if (!this.isLone) return;
    context.use(recordsFeature).records.watch(TENANT, (key, record) => {
      const name = key.slice(prefixOf(TENANT).length);
      if (record === undefined) this.tenants.delete(name);
      else this.tenants.set(name, record);
    });
  }

  async open(): Promise<void> {
    for (const { what, remedy } of await this.findings()) this.context.env.log.warn({}, `${what} ${remedy}`);
  }

  /** Returns the lowest version of the node's ranges, or undefined if a store does not answer. */
  async version(timeoutMs = TIMINGS.refuseAfterMs): Promise<number | undefined> {
    const { threads } = this.context;
    const requests = threads.stores.map(store => threads.request(store, READ_FORMAT, undefined, timeoutMs));
    const versions = await Promise.all(requests).catch(() => undefined);
    return versions && (this.knownVersion = Math.min(RANGE_VERSION, ...versions));
  }

  /** Raises all ranges to the newest version. Returns false if some have not reached it in time. */
  async raise(): Promise<boolean> {
    const { threads, env } = this.context;
    const dueMs = env.clock.monotonicMs() + TIMINGS.refuseAfterMs;
    for (const store of threads.stores) threads.send(store, RAISE_FORMAT, undefined);
    while ((await this.version()) !== RANGE_VERSION) {
      if (env.clock.monotonicMs() >= dueMs) return false;
      await sleep(POLL_MS);
    }
    env.log.info({ level: RANGE_VERSION }, 'the storage has the newest format, which older releases refuse');
    return true;
  }

  async findings(): Promise<Finding[]> {
    if (!this.isLone || this.knownVersion === RANGE_VERSION) return [];
    await this.version(FINDINGS_WAIT_MS);
    return formatFindings(this.knownVersion ?? RANGE_VERSION, this.context.config, this.tenants);
  }
}
