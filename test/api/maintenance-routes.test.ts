import { beforeEach, describe, expect, it } from 'vitest';
import { Maintenance, type MaintenanceOrder } from '../../src/admin/maintenance.js';
import type { MaintenanceSource } from '../../src/admin/maintenance-commands.js';
import { type MaintenanceReport, maintenanceService } from '../../src/admin/maintenance-service.js';
import type { Route } from '../../src/api/api.js';
import { maintenanceRoutes } from '../../src/api/routes/maintenance.js';
import { type Departure, departure, MOVES_VOTES } from '../../src/kv/balance/departure.js';
import { type RpcResult, rpcFailure } from '../../src/rpc/failure.js';
import { pictureOf } from '../admin/stores.js';
import { call } from './calls.js';

/** Nodes 1, 2, 3 called a, b, c, each with a store of its own, as the first one sees them. Orders go through the codec. */
class Nodes implements MaintenanceSource {
  self: number | undefined = 1;
  readonly clients = [500, 500, 0];
  readonly machines = [new Maintenance(), new Maintenance(), new Maintenance()];
  /** Nodes of a release that cannot be drained, and those that are silent. */
  readonly old = new Set<number>();
  readonly mute = new Set<number>();
  lost = 0;
  /** Balancers that an operator has stopped. */
  stopped: string[] = [];
  /** The node that runs only the storage modules. */
  storageOnly = 0;

  nodes() {
    return [1, 2, 3].map(id => ({ id, name: 'abc'[id - 1]! }));
  }

  departure(stores: readonly number[], isForGood: boolean): Departure {
    const more = this.lost === 0 ? {} : { [this.lost]: { alive: false } };
    return departure(pictureOf(3, [{ id: 1, stores: [1, 2, 3] }], more), this.stopped, stores, isForGood);
  }

  async ask(host: number, wanted: MaintenanceOrder): Promise<RpcResult<MaintenanceReport>> {
    const { request, response } = maintenanceService.methods.order;
    if (this.old.has(host)) return rpcFailure('server-not-found', 'none');
    if (this.mute.has(host)) return rpcFailure('deadline', 'no answer within 1.5 s');
    const machine = this.machines[host - 1]!;
    machine.apply(request.decode(request.encode({ host, order: wanted }))!.order, 0);
    const { phase, isForGood, isShedding } = machine;
    const figures = {
      takesClients: host !== this.storageOnly,
      clients: this.clients[host - 1]!,
      stores: [host],
    };
    const report = { phase, isForGood, isShedding, ...figures };
    return { kind: 'ok', value: response.decode(response.encode(report))! };
  }
}

let nodes: Nodes;
let routes: Route[];

beforeEach(() => {
  nodes = new Nodes();
  routes = maintenanceRoutes(nodes);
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
    expect(await refused('/node/drain', { node: 'b' })).toMatch(/clientsPerSecond: expected number/);
    expect(await refused('/node/drain', { node: 'd', ...RATE })).toBe(
      'no node of the cluster is called d; there are a, b, c',
    );
    nodes.old.add(2);
    expect(await refused('/node/drain', { node: 'b', ...RATE })).toMatch(/stop it with SIGTERM instead/);
    nodes.mute.add(3);
    expect(await refused('/node/undrain', { node: 'c' })).toMatch(/^c did not answer/);
    nodes.self = undefined;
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

it('a malformed maintenance order is not decoded', () => {
  const { request, response } = maintenanceService.methods.order;
  const bad = [
    {},
    { host: 1 },
    { host: 1, order: { kind: 'dance' } },
    { host: 1, order: { kind: 'drain' } },
    7,
  ];
  for (const value of bad) {
    expect(request.decode(Buffer.from(JSON.stringify(value)))).toBeUndefined();
    expect(response.decode(Buffer.from(JSON.stringify(value)))).toBeUndefined();
  }
  expect(request.decode(Buffer.from('{'))).toBeUndefined();
});
