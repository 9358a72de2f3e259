import { expect, it } from 'vitest';
import { deleteInSteps } from '../../../src/api/calls.js';
import { clusterClients } from '../../../src/ops/clients/cluster-clients.js';
import { messageRoutes } from '../../../src/ops/clients/message-routes.js';
import type { ClusterAccess } from '../../../src/ops/clients/request-context.js';
import { PROTOCOL_TOPIC_LIMITS } from '../../../src/topic/topic.js';
import { call } from '../../api/calls.js';

it('a long deletion answers after each second, and continues where it has stopped', async () => {
  let nowMs = 0;
  const starts: string[] = [];
  const access = {
    clock: { monotonicMs: () => nowMs },
    limits: { topics: PROTOCOL_TOPIC_LIMITS },
    lost: () => [],
    // Each slice of two messages takes a second, and there are five.
    async requestAny({ request: { from } }) {
      nowMs += 1_000;
      const next = starts.push(from) < 5 ? `old/${starts.length}` : undefined;
      return { kind: 'ok', value: { items: ['one', 'two'], next } };
    },
  };
  const routes = messageRoutes(clusterClients(access as unknown as ClusterAccess));
  const counts: number[] = [];
  await deleteInSteps(
    async cursor =>
      (await call(routes, 'DELETE /api/v1/retained', { query: { filter: 'old/#', cursor } })).body as never,
    count => counts.push(count),
  );
  expect([counts, starts]).toEqual([
    [4, 8, 10],
    ['', 'old/1', 'old/2', 'old/3', 'old/4'],
  ]);
});
