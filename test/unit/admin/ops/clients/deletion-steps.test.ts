import { expect, it } from 'vitest';
import { deleteInSteps } from '../../../../../src/admin/api/calls.js';
import { clusterClients } from '../../../../../src/admin/ops/clients/cluster-clients.js';
import { messageRoutes } from '../../../../../src/admin/ops/clients/message-routes.js';
import type { ClusterAccess } from '../../../../../src/admin/ops/clients/request-context.js';
import { PROTOCOL_TOPIC_LIMITS } from '../../../../../src/common/topic/topic.js';
import { call } from '../../../../support/unit/admin/api/calls.js';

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

/** Deletes delayed messages beside a silent node. Each slice takes a step, and null means that no replica has answered. */
function deleteDelayedIn(slices: readonly (readonly string[] | null)[]): Promise<number> {
  let nowMs = 0;
  const access = {
    clock: { monotonicMs: () => (nowMs += 1_000) },
    limits: { topics: PROTOCOL_TOPIC_LIMITS },
    lost: () => [],
    async requestAll({ request: { from } }) {
      const at = Number(from);
      const next = at + 1 < slices.length ? String(at + 1) : undefined;
      const slice = slices[at] && { items: slices[at].map(id => ({ id })), next };
      return { responses: [{ value: [slice] }], silent: [{ id: 3, name: 'c' }] };
    },
    requestAny: async ({ request: { ids } }) => ({ kind: 'ok', value: ids.length }),
  };
  const clients = clusterClients(access as unknown as ClusterAccess);
  return deleteInSteps(cursor => clients.deleteStep({ kind: 'delayed', filter: 'old/#', cursor }));
}

it('a silent node stops a deletion of delayed messages only if no other replica answers', async () => {
  expect(await deleteDelayedIn([[], ['one', 'two'], []])).toBe(2);
  await expect(deleteDelayedIn([null])).rejects.toThrow(/node c/);
  await expect(deleteDelayedIn([['one'], null])).rejects.toThrow(/node c/);
});
