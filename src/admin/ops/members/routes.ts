import { z } from 'zod';
import { clean } from '../../control/finding.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { CHANGING_CLUSTER, VIEWING_CLUSTER } from '../route-kinds.js';
import type { Members } from './members.js';
import { type HostName, hostSchema, membersSchema, type WantedHost } from './report.js';

export const NO_CLUSTER = 'this node is in no cluster: start it with cluster.seeds, or cluster.enabled: true';

const wantedHost = z.xor(
  [z.object({ name: z.string().min(1) }), z.object({ id: z.int() })],
  'it has to be {"name": TEXT} or {"id": NUMBER}',
);

/** Returns the membership routes. `cluster` is undefined on a node without a cluster. */
export function clusterRoutes(cluster: Members | undefined) {
  const none = refusal(409, NO_CLUSTER);
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/cluster/members',
      summary: 'List the nodes of the cluster with their health and load',
      response: membersSchema,
      handle: async () => (cluster === undefined ? none : ok(await cluster.members())),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/cluster/evict',
      summary: 'Remove a node from the cluster',
      body: wantedHost,
      response: z.object({ evicted: hostSchema }),
      handle: ({ body }) => (cluster === undefined ? none : evict(cluster, body)),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/cluster/leave',
      summary: 'Make the asked node leave its cluster',
      response: z.object({ left: hostSchema }),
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

function evict(cluster: Members, wanted: WantedHost): Response<{ readonly evicted: HostName }> {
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
