/** The operator's actions, each done as the manual describes it. An action returns its effects on the guarantees. */
import { expect } from 'vitest';
import type { RangesReport } from '../../../../src/admin/ops/storage/ranges.js';
import { RANGE_VERSION } from '../../../../src/storage/kv/replicated/records.js';
import { sleep } from '../../e2e/client/client.js';
import type { ClusterHost } from '../../e2e/cluster-host.js';
import { eventually } from '../../e2e/deadline.js';
import type { SeededRandom } from '../../sim/random.js';
import { now } from './client.js';
import type { Connectors } from './connectors.js';
import { type Effects, pairsOf } from './history.js';
import { type Action, SMALL_TENANT, TENANTS } from './plan.js';
import type { Records } from './records.js';
import { WATCHED_MS } from './rounds.js';
import { GROUP, type Site } from './site.js';
import type { Traffic } from './traffic.js';

export interface ActionContext {
  readonly site: Site;
  readonly host: ClusterHost;
  readonly traffic: Traffic;
  readonly records: Records;
  readonly connectors: Connectors;
  readonly random: SeededRandom;
  readonly beganAt: number;
  /** A later step goes back to the previous release. */
  readonly willGoBack: boolean;
}

function stopped({ isCluster }: Site, endedNodes: readonly number[]): Effects {
  return { endedNodes, defersWills: true, isStandalone: !isCluster };
}

function killed({ nodes, isCluster }: Site, node: number): Effects {
  return {
    hasOutage: true,
    separated: pairsOf([node], nodes),
    endedNodes: [node],
    killedNode: node,
    lostNodes: [node],
    losesCleanWills: isCluster ? undefined : 'unstored',
  };
}

function crashed({ nodes }: Site): Effects {
  return {
    endedNodes: nodes,
    defersWills: true,
    hasOutage: true,
    separated: pairsOf(nodes, nodes),
    losesCleanWills: 'all',
  };
}

export const PERFORM: Readonly<Record<Action, (context: ActionContext) => Promise<Effects>>> = {
  async restore(context) {
    const { site, host } = context;
    const [file, from] = [site.newPath(), now()];
    await site.run(host, 'backup', file);
    await site.onAll(one => site.kill(one));
    await site.launchEmpty();
    await site.run(host, 'restore', '--no-pause-bridges', file);
    return continueFromCopy(context, from);
  },

  async import(context) {
    const { site, host } = context;
    await site.onAll(one => site.stop(one));
    await site.run(host, 'import', '--no-pause-bridges', ...(await site.launchEmpty()));
    return continueFromCopy(context, now());
  },

  async salvage(context) {
    const { site, host, beganAt } = context;
    const file = site.newPath();
    await site.onAll(one => site.kill(one));
    await site.run(host, 'storage', 'salvage', file);
    await site.launchEmpty();
    await site.run(host, 'restore', '--no-pause-bridges', file);
    // One node of a cluster may lack the latest writes.
    return continueFromCopy(context, site.isCluster ? beganAt : now());
  },

  async move({ site, host, random }) {
    await site.run(host, 'traffic', 'place', random.pick(TENANTS), GROUP);
    return { closesConnections: true, hasOutage: true, defersWills: true };
  },

  async reload({ site, random }) {
    // Clients must connect again if a limit is lowered on which they have agreed.
    const lowersAgreed = random.pick([false, true]);
    const limits = {
      inflightOutboundMax: lowersAgreed ? 64 : 1000,
      clientMessagesPerSecondMax: random.pick([0, 15, 1000]),
      sessionExpirySecondsMax: lowersAgreed ? '1h' : '30d',
      connectionBufferBytesMax: random.pick(['2MiB', '8MiB']),
    };
    site.note(`the limits become ${JSON.stringify(limits)}`);
    site.writeLimits(limits);
    for (const node of site.hosts.keys()) await site.api(node).ask('POST /config/reload');
    return { closesConnections: lowersAgreed };
  },

  /** A quota below the usage takes nothing away, and a rate only delays. */
  async quotas({ records, random }) {
    await records.setQuotas(SMALL_TENANT, { retainedBytesMax: 100, retainedMessagesMax: 5 });
    await records.setQuotas('acme', {
      persistentSessionsMax: 10,
      messagesInPerSecondMax: random.pick([800, 5000]),
    });
    return { limitedTenant: 'acme' };
  },

  stop: restart,

  async drain(context) {
    const { site, host } = context;
    site.serving.delete(host);
    await site.run(host, 'node', 'drain', '--notice', '0');
    return restart(context);
  },

  async kill({ site, host, random }) {
    await site.kill(host);
    // The other nodes either declare the node dead, or learn of its end from its next start.
    if (site.isCluster) await sleep(random.pick([0, 8000]));
    await site.launch(host);
    return killed(site, site.hosts.indexOf(host));
  },

  /** The node is late for every answer, but is not declared dead. */
  async stall({ site, host }) {
    await freeze(site, [host], 2500);
    return { hasDelays: true, closesConnections: site.isCluster, stalledNodes: [site.hosts.indexOf(host)] };
  },

  /** The majority is away for longer than the ten seconds for which requests wait. */
  async outage({ site, host, random }) {
    const frozen = site.hosts.filter(one => one !== host);
    await freeze(site, frozen, random.between(11_000, 14_000));
    // The nodes send each other the missed statuses five seconds later, and the next round would take them for duplicates.
    await sleep(WATCHED_MS);
    const stalledNodes = frozen.map(one => site.hosts.indexOf(one));
    const separated = pairsOf(stalledNodes, site.nodes);
    return { hasOutage: true, separated, stalledNodes, lostNodes: stalledNodes, defersWills: true };
  },

  async upgrade(context) {
    const { site, host, willGoBack } = context;
    const groupPaths = site.isCluster ? ['', ...(site.hasGroup ? [`/groups/${GROUP}`] : [])] : [];
    for (const path of groupPaths)
      await host.ask('POST', `${path}/kv/balancers`, { name: 'upgrade', running: !willGoBack });
    await installOnAll(context, 'today');
    for (const path of willGoBack ? [] : groupPaths)
      await eventually(async () => {
        const { ranges } = await host.ask<RangesReport>('GET', `${path}/kv/ranges`);
        expect(ranges.map(({ level }) => level)).toEqual(ranges.map(() => RANGE_VERSION));
      });
    return crashed(site);
  },

  async 'go-back'(context) {
    await installOnAll(context, 'previous');
    return crashed(context.site);
  },

  /** New logins disconnect the clients that were admitted without them. */
  async define({ records, connectors, random }) {
    await connectors.defineSink(random.pick(['default', 'acme']));
    await connectors.defineBridge(random.pick(['default', 'acme']));
    await records.requireLogins();
    return { closesConnections: true };
  },
};

async function restart({ site, host }: ActionContext): Promise<Effects> {
  const isOrderly = await site.stop(host);
  await site.launch(host);
  const node = site.hosts.indexOf(host);
  return isOrderly ? stopped(site, [node]) : { ...stopped(site, [node]), ...killed(site, node) };
}

async function installOnAll(context: ActionContext, release: 'previous' | 'today'): Promise<void> {
  const { site, random } = context;
  for (const host of random.sample(site.hosts, site.hosts.length)) {
    site.install(host, release);
    await restart({ ...context, host });
  }
}

async function freeze(site: Site, hosts: readonly ClusterHost[], ms: number): Promise<void> {
  site.note(`${hosts.map(({ name }) => name).join(' and ')}: frozen for ${Math.round(ms)} ms`);
  for (const host of hosts) host.signal('SIGSTOP');
  await sleep(ms);
  for (const host of hosts) host.signal('SIGCONT');
  await site.whole();
}

function continueFromCopy({ site, traffic }: ActionContext, from: number): Effects {
  for (const client of traffic.clients) client.forgetPacketIds();
  site.admitClients();
  return { ...crashed(site), rewind: { from, to: now() } };
}
