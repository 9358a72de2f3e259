import { z } from 'zod';
import { type Answer, ok, refusal } from '../../control/answer.js';
import { clean } from '../../control/finding.js';
import { route } from '../../control/route.js';
import type { Members } from './members.js';
import type { HostName, WantedHost } from './report.js';

export const NO_CLUSTER = 'this node is in no cluster: start it with cluster.seeds, or cluster.enabled: true';

const host = z.object({ id: z.number(), name: z.string(), address: z.string() });

export const loadRow = z.object({
  connections: z.number(),
  utilization: z.number(),
  loopDelayMs: z.number(),
  heapBytes: z.number(),
  residentBytes: z.number(),
  uptimeMs: z.number(),
});

/** The fields that say whose view of the cluster a report shows. */
export const viewpoint = z.object({
  self: host,
  standing: z.enum(['member', 'left', 'evicted']),
  atMs: z.number(),
});

const membersReport = viewpoint.extend({
  env: z.string(),
  fingerprint: z.number().describe('A hash that is equal on all nodes that see the same members.'),
  members: z.array(
    host.extend({
      state: z.enum(['alive', 'suspect']),
      incarnation: z.number(),
      version: z.string(),
      agents: z.array(z.string()),
      modules: z.array(z.string()),
      health: z.number().nullable(),
      load: loadRow.nullable(),
      roundTripMs: z.number().nullable(),
      clockSkewMs: z.number(),
      oneWay: z.boolean(),
      startedMs: z.number(),
      sinceMs: z.number(),
      isSelf: z.boolean(),
    }),
  ),
  lost: z.array(host.extend({ sinceMs: z.number() })),
});

const wantedHost = z.xor(
  [z.object({ name: z.string().min(1) }), z.object({ id: z.int() })],
  'it has to be {"name": TEXT} or {"id": NUMBER}',
);

/** Returns the membership routes. `cluster` is undefined on a node without a cluster. */
export function clusterRoutes(cluster: Members | undefined) {
  const none = refusal(409, NO_CLUSTER);
  return [
    route({
      method: 'GET',
      path: '/cluster/members',
      summary: 'List the nodes of the cluster with their health and load',
      role: 'viewer',
      scope: 'cluster',
      response: membersReport,
      handle: async () => (cluster === undefined ? none : ok(await cluster.members())),
    }),
    route({
      method: 'POST',
      path: '/cluster/evict',
      summary: 'Remove a node from the cluster',
      role: 'administrator',
      scope: 'cluster',
      body: wantedHost,
      response: z.object({ evicted: host }),
      handle: ({ body }) => (cluster === undefined ? none : evict(cluster, body)),
    }),
    route({
      method: 'POST',
      path: '/cluster/leave',
      summary: 'Make the asked node leave its cluster',
      role: 'administrator',
      scope: 'cluster',
      response: z.object({ left: host }),
      handle: async () => {
        if (cluster === undefined) return none;
        if (cluster.view().standing === 'evicted')
          return refusal(409, 'this node was evicted and is in no cluster any more');
        await cluster.leave();
        return ok({ left: cluster.view().self });
      },
    }),
  ];
}

function evict(cluster: Members, wanted: WantedHost): Answer<{ readonly evicted: HostName }> {
  const evicted = cluster.evict(wanted);
  if (evicted.kind === 'evicted') return ok({ evicted: evicted.host });
  const shown = 'id' in wanted ? String(wanted.id) : JSON.stringify(clean(wanted.name)).slice(0, 100);
  if (evicted.kind === 'unknown') return refusal(404, `no host of the cluster is called ${shown}`);
  if (evicted.kind === 'out')
    return refusal(409, `the asked node is in no cluster any more: ${evicted.standing}`);
  const { hosts } = evicted;
  const body = { error: `${hosts.length} hosts are called ${shown}, name one by its id`, hosts };
  return { status: 409, body };
}
