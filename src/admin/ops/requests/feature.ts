/**
 * Requests to devices: one HTTP call publishes a message, and returns the device's response.
 *
 * | file | contents |
 * | --- | --- |
 * | routes.ts | checks a call, and chooses how its response is recognised |
 * | waiting-calls.ts | the bounds on the calls that wait, and their way to an mqtt thread |
 * | reservations.ts | refuses a call that could get the response of another, on any node |
 * | exchanges.ts | subscribes, publishes and waits, in the first mqtt thread |
 * | response-topic.ts | the subscriber of one topic, which gives each response to its call |
 *
 * A request and its response are ordinary messages, so the device may be on any node, of any release.
 *
 * Invariants
 * - A request is published at most once, when all nodes that answer in time know the subscription.
 * - The time-out covers the whole call. The waits for other nodes take at most half of it.
 * - A request expires with its time-out. It is never retained or delayed.
 * - A message answers at most one call, of its own tenant, and only after that call's request was published.
 * - A call lives only in memory, and ends with its node.
 */
import { feature } from '../../control/control.js';
import { clientsFeature } from '../clients/feature.js';
import { WaitingCalls } from './waiting-calls.js';

export const requestsFeature = feature({
  name: 'requests',
  start: context => new WaitingCalls(context),
  routes: async (calls, { use }) =>
    (await import('./routes.js')).requestRoutes(calls, () => use(clientsFeature).access),
  metrics: async calls => (await import('./metrics.js')).requestMetrics(calls),
});
