import { type Answer, type Route, type Routes, refusal } from './admin.js';
import { clean, type Finding } from './finding.js';
import type { Evicted, MembersReport, WantedHost } from './members.js';

/** The membership operations that a node offers to its operator. */
export interface Membership {
  /** Returns the members as this node knows them, without asking other nodes. */
  view(): MembersReport;
  /** Returns the members with the health and load that each of them reports. */
  members(): Promise<MembersReport>;
  doctor(): Promise<readonly Finding[]>;
  evict(wanted: WantedHost): Evicted;
  leave(): Promise<void>;
}

export const NO_CLUSTER = 'this node is in no cluster: start it with cluster.seeds, or cluster.enabled: true';

/**
 * Returns the membership routes. `cluster` is undefined on a node without a cluster. `examine` supplies the doctor's
 * additional findings about the replicated storage.
 */
export function clusterRoutes(
  cluster: Membership | undefined,
  examine: () => Promise<readonly Finding[]>,
): Routes {
  const withCluster = (route: (cluster: Membership, body: unknown) => Answer | Promise<Answer>): Route => {
    return body => (cluster === undefined ? refusal(409, NO_CLUSTER) : route(cluster, body));
  };
  return new Map([
    ['GET /cluster/members', withCluster(async found => ({ status: 200, body: await found.members() }))],
    [
      'GET /cluster/doctor',
      withCluster(async found => {
        const findings = await Promise.all([found.doctor(), examine()]);
        return { status: 200, body: { self: found.view().self, findings: findings.flat() } };
      }),
    ],
    ['POST /cluster/evict', withCluster((found, body) => evict(found, body))],
    [
      'POST /cluster/leave',
      withCluster(async found => {
        if (found.view().standing === 'evicted')
          return refusal(409, 'this node was evicted and is in no cluster any more');
        await found.leave();
        return { status: 200, body: { left: found.view().self } };
      }),
    ],
  ]);
}

/** Evicts a host. The body is `{"name": "b"}`, or `{"id": 123}` if the name is ambiguous. */
function evict(cluster: Membership, body: unknown): Answer {
  const wanted = wantedHost(body);
  if (wanted === undefined) return refusal(400, 'the body has to be {"name": TEXT} or {"id": NUMBER}');
  return evictAnswer(cluster.evict(wanted), wanted);
}

function wantedHost(body: unknown): WantedHost | undefined {
  if (typeof body !== 'object' || body === null) return undefined;
  const { name, id } = body as { name?: unknown; id?: unknown };
  if (typeof name === 'string' && name !== '' && id === undefined) return { name };
  if (typeof id === 'number' && Number.isSafeInteger(id) && name === undefined) return { id };
  return undefined;
}

function evictAnswer(evicted: Evicted, wanted: WantedHost): Answer {
  if (evicted.kind === 'evicted') return { status: 200, body: { evicted: evicted.host } };
  const shown = 'id' in wanted ? String(wanted.id) : JSON.stringify(clean(wanted.name)).slice(0, 100);
  if (evicted.kind === 'unknown') return refusal(404, `no host of the cluster is called ${shown}`);
  if (evicted.kind === 'out')
    return refusal(409, `the asked node is in no cluster any more: ${evicted.standing}`);
  const error = `${evicted.hosts.length} hosts are called ${shown}, name one by its id`;
  return { status: 409, body: { error, hosts: evicted.hosts } };
}
