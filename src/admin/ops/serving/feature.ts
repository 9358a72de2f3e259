/**
 * A client is served, or it is told. A standalone node loads none of this in its main thread.
 *
 * | file | purpose |
 * | --- | --- |
 * | unreached.ts | the ranges whose leader a store does not reach |
 * | unserved.ts | decides which ranges this node leaves to other nodes |
 * | gaps.ts | decides whether this node was given up, so that its clean subscribers have missed messages |
 * | serving.ts | feeds both from the threads and the other nodes; strict readiness; findings |
 * | disconnector.ts | disconnects the clients of an mqtt thread at a limited pace |
 */
import { feature } from '../../control/control.js';

export const servingFeature = feature({
  name: 'serving',
  start: async context =>
    context.cluster && new (await import('./serving.js')).Serving(context.cluster, context),
  findings: async serving => (await serving?.findings()) ?? [],
});
