/**
 * Lists the recent refusals of connections, subscriptions and messages. Each mqtt thread counts its own in bounded memory
 * (mqtt/connection/recent-refusals.ts). Threads and nodes exchange nothing until an operator asks.
 */
import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';
import { type RefusalFilter, refusalFilter, refusalGroup } from '../../../common/clients/refusals.js';
import { feature } from '../../control/control.js';
import { nodeRequest } from '../../control/nodes.js';
import { mergeRefusals } from './merge.js';
import { RECENT_REFUSALS } from './thread.js';

const THREAD_TIMEOUT_MS = 1_000;

export const refusalsFeature = feature({
  name: 'refusals',
  start({ nodes, threads, time }) {
    const handle = async (filter: RefusalFilter) => {
      const request = { filter, node: nodes.self.name };
      const lists = await threads.requestEach(RECENT_REFUSALS, request, THREAD_TIMEOUT_MS);
      return {
        groups: mergeRefusals(lists.flatMap(list => list ?? [])),
        isWhole: !lists.includes(undefined),
      };
    };
    const response = z.object({ groups: z.array(refusalGroup), isWhole: z.boolean() });
    const { list } = nodes.serve('refusals', {
      list: nodeRequest<RefusalFilter, Data<typeof response>>({ request: refusalFilter, response, handle }),
    });
    return {
      async list(filter: RefusalFilter) {
        const { responses, missing } = await list.requestAll(filter);
        const partial = responses.filter(({ value }) => !value.isWhole).map(({ name }) => name);
        return {
          groups: time.dates.within(mergeRefusals(responses.flatMap(({ value }) => value.groups))),
          missing: [...missing, ...partial].sort(),
        };
      },
    };
  },
  routes: async refusals => (await import('./routes.js')).refusalRoutes(refusals),
});
