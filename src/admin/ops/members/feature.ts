/** The nodes of the cluster, their links and their RPC services. A standalone node loads none of this but the routes. */
import { feature } from '../../control/control.js';

export const membersFeature = feature({
  name: 'members',
  start: async context =>
    context.cluster && new (await import('./members.js')).Members(context.cluster, context),
  routes: async members => [
    ...(await import('./routes.js')).clusterRoutes(members),
    ...(await import('./service-routes.js')).serviceRoutes(members),
  ],
  async metrics(_, { cluster }) {
    if (cluster === undefined) return [];
    const { overlayMetrics, rpcMetrics } = await import('./rpc-metrics.js');
    const { clusterMetrics } = await import('./metrics.js');
    return [
      ...clusterMetrics(cluster),
      ...overlayMetrics(cluster.machine),
      ...rpcMetrics(() => cluster.services),
    ];
  },
  findings: async (members, _, isThorough) => (await members?.doctor(isThorough)) ?? [],
});
