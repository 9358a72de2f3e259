import { beforeEach, describe, expect, it } from 'vitest';
import type { Route } from '../../../../../src/admin/control/route.js';
import { maintenanceRoutes } from '../../../../../src/admin/ops/maintenance/routes.js';
import { MOVES_VOTES } from '../../../../../src/storage/kv/balance/departure.js';
import { call } from '../../../../support/unit/admin/api/calls.js';
import { Nodes } from '../../../../support/unit/admin/ops/maintenance/maintenance-nodes.js';

let nodes: Nodes;
let routes: Route[];

beforeEach(() => {
  nodes = new Nodes(3);
  routes = maintenanceRoutes(nodes.at(1));
});

async function post(path: string, body: object = {}) {
  return call(routes, `POST ${path}`, { body });
}

async function refused(path: string, body: object): Promise<string> {
  const answer = await post(path, body);
  expect(answer.status).toBeGreaterThanOrEqual(400);
  return (answer.body as { error: string }).error;
}

const RATE = { clientsPerSecond: 100 };

describe('a drain', () => {
  it('is carried out by the named node, or else by the queried node', async () => {
    const answer = await post('/node/drain', { node: 'b', noticeSeconds: 2, ...RATE });
    expect(answer).toMatchObject({
      status: 200,
      body: { name: 'b', phase: 'announced', clients: 500, votesKept: 1, missedBy: [], isSelf: false },
    });
    expect(await post('/node/undrain', { node: 'b' })).toMatchObject({ body: { phase: 'serving' } });
    expect(await post('/node/drain', RATE)).toMatchObject({ body: { name: 'a', isSelf: true } });
    const all = await call(routes, 'GET /node/maintenance');
    expect(all.body).toMatchObject({
      nodes: [{ phase: 'announced' }, { phase: 'serving' }, { phase: 'serving' }],
    });
  });

  it('of the last node that serves is refused, unless it is forced', async () => {
    for (const node of ['a', 'b']) await post('/node/drain', { node, forced: true, ...RATE });
    expect(await refused('/node/drain', { node: 'c', ...RATE })).toMatch(
      /^c is the last node that serves, .* start another one, or undrain one, first. With --force clients are refused/,
    );
    expect(await post('/node/drain', { node: 'c', forced: true, ...RATE })).toMatchObject({ status: 200 });
  });

  it('of a node without the mqtt module needs no other mqtt node, and such a node cannot take over clients', async () => {
    nodes.storageOnly = 3;
    await post('/node/drain', { node: 'a', ...RATE });
    expect(await refused('/node/drain', { node: 'b', ...RATE })).toMatch(/^b is the last node that serves/);
    await post('/node/undrain', { node: 'a' });
    expect(await post('/node/drain', { node: 'c', ...RATE })).toMatchObject({ status: 200 });
  });

  it('of a node without which there is no majority is refused, unless it is forced', async () => {
    nodes.lost = 3;
    expect(await refused('/node/drain', { node: 'b', ...RATE })).toMatch(
      /^b is needed: without it there is no majority for ranges of map, .* With --force/,
    );
    const forced = await post('/node/drain', { node: 'b', forced: true, ...RATE });
    expect(forced.body).toMatchObject({ phase: 'announced', missedBy: ['map'] });
  });

  it('for permanent removal is refused while the balancer that moves voters is stopped, unless it is forced', async () => {
    nodes.stopped = [MOVES_VOTES];
    const drain = { node: 'b', forGood: true, ...RATE };
    expect(await refused('/node/drain', drain)).toMatch(
      /^b has votes that others have to take first.* "shoalmq kv balancers start replica-count", then drain b again/,
    );
    expect(await post('/node/drain', { ...drain, forced: true })).toMatchObject({
      status: 200,
      body: { votes: 0, votesHeld: 1, votesKept: 0 },
    });
    expect(await post('/node/drain', { node: 'c', ...RATE, forced: true })).toMatchObject({
      body: { votesHeld: 0, votesKept: 1 },
    });
  });

  it('says what is wrong with an order', async () => {
    expect(await refused('/node/drain', { node: 'b' })).toMatch(/clientsPerSecond: is missing/);
    expect(await refused('/node/drain', { node: 'd', ...RATE })).toBe(
      'no node of the cluster is called d; there are a, b, c',
    );
    nodes.mute.add(3);
    expect(await refused('/node/undrain', { node: 'c' })).toMatch(/^c did not answer/);
    nodes.at(1).self = undefined;
    expect(await refused('/node/drain', RATE)).toMatch(/in no cluster/);
  });
});

describe('a rebalance', () => {
  it('sheds clients from the nodes that have more than their share', async () => {
    expect((await post('/node/rebalance', RATE)).body).toEqual({
      share: 334,
      giving: [
        { name: 'a', clients: 500, away: 166 },
        { name: 'b', clients: 500, away: 166 },
      ],
    });
    expect(nodes.machines.map(({ isShedding }) => isShedding)).toEqual([true, true, false]);
  });

  it('does not count nodes that are drained', async () => {
    await post('/node/drain', { node: 'c', ...RATE });
    expect((await post('/node/rebalance', RATE)).body).toEqual({ share: 500, giving: [] });
    await post('/node/drain', { node: 'b', forced: true, ...RATE });
    expect(await refused('/node/rebalance', RATE)).toMatch(/no other node to move clients to/);
  });
});
