import { createServer, type Socket } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Response } from '../../../../../src/admin/control/response.js';
import type { Route } from '../../../../../src/admin/control/route.js';
import { requestOverNewConnection } from '../../../../../src/admin/ops/members/contacts.js';
import type { Members } from '../../../../../src/admin/ops/members/members.js';
import { serviceRoutes } from '../../../../../src/admin/ops/members/service-routes.js';
import type { ServicesReport } from '../../../../../src/admin/ops/members/services.js';
import { GrpcTransport } from '../../../../../src/cluster/rpc/io/grpc-transport.js';
import { DIRECTIVES_MAX } from '../../../../../src/cluster/rpc/traffic.js';
import type { ClusterMembership } from '../../../../../src/program/node/cluster/cluster.js';
import { freePort } from '../../../../support/e2e/broker.js';
import { call } from '../../../../support/unit/admin/api/calls.js';
import { startCluster } from '../../../../support/unit/program/node/cluster-nodes.js';

const NO_DIRECTIVES = {
  services: [
    { name: 'kv', directives: [] },
    { name: 'members', directives: [] },
    { name: 'session-dict', directives: [] },
  ],
};

let cluster: ClusterMembership;
let members: Members;
let routes: Route[];

beforeAll(async () => {
  ({ cluster, members } = await startCluster(await freePort(), undefined, 0, [
    'node.name=alone',
    'rpc.groups=x',
  ]));
  routes = serviceRoutes(members);
});
afterAll(() => cluster.close());

async function ask(route: string, body?: object): Promise<Response> {
  return call(routes, route, { body });
}

describe('services of a node that is alone', () => {
  it('are its own, with its load', async () => {
    const { status, body } = await ask('GET /services');
    const { services, self } = body as ServicesReport;
    expect([status, self.name, services.map(({ name }) => name)]).toEqual([
      200,
      'alone',
      ['kv', 'members', 'session-dict'],
    ]);
    expect(services[0]!.servers).toEqual([]);
    const own = services[1]!;
    expect(own).toMatchObject({ name: 'members', isFollowed: true, hosts: ['alone'], traffic: [] });
    expect(own.servers).toMatchObject([
      {
        host: 'alone',
        groups: ['x'],
        state: 'serving',
        isLocal: true,
        health: 0,
        load: { connections: 7, utilization: 0.5 },
      },
    ]);
    expect(own.servers[0]!.address).toMatch(/^127\.0\.0\.1:[1-9]\d+$/);
  });
});

describe('a report over a connection of its own', () => {
  it('is the report of the node, or the reason for the failure', async () => {
    const { services } = (await ask('GET /services')).body as ServicesReport;
    const [server] = services.find(({ name }) => name === 'members')!.servers;
    const { address, id } = server!;
    const transport = new GrpcTransport();
    expect(await requestOverNewConnection(members.report, transport, Number(id), address)).toMatchObject({
      kind: 'ok',
      value: { connections: 7, utilization: 0.5, health: 0 },
    });
    expect(await requestOverNewConnection(members.report, transport, 1, address)).toMatchObject({
      kind: expect.not.stringMatching(/^ok$/),
    });
    const closed = `127.0.0.1:${await freePort()}`;
    expect(await requestOverNewConnection(members.report, transport, Number(id), closed)).toMatchObject({
      kind: 'unavailable',
    });
  });

  it('fails at the deadline if the host never answers', async () => {
    const sockets: Socket[] = [];
    const mute = createServer(socket => sockets.push(socket.on('error', () => undefined)));
    await new Promise<void>(resolve => mute.listen(0, '127.0.0.1', resolve));
    const { port } = mute.address() as { port: number };
    const result = await requestOverNewConnection(
      members.report,
      new GrpcTransport(),
      1,
      `127.0.0.1:${port}`,
    );
    expect(result.kind).toBe('deadline');
    for (const socket of sockets) socket.destroy();
    await new Promise(resolve => mute.close(resolve));
  });
});

describe('traffic', () => {
  it('is set, shown and unset', async () => {
    const weights = { canary: 10, '': 0 };
    expect(await ask('POST /traffic/set', { prefix: '', weights })).toEqual({
      status: 200,
      body: { services: ['kv', 'members', 'session-dict'] },
    });
    const directives = [{ prefix: '', weights }];
    expect((await ask('GET /traffic')).body).toEqual({
      services: [
        { name: 'kv', directives },
        { name: 'members', directives },
        { name: 'session-dict', directives },
      ],
    });
    expect((await ask('POST /traffic/unset', { prefix: '', service: 'members' })).status).toBe(200);
    expect((await ask('GET /traffic')).body).toEqual({
      services: [
        { name: 'kv', directives },
        { name: 'members', directives: [] },
        { name: 'session-dict', directives },
      ],
    });
    expect((await ask('POST /traffic/unset', { prefix: '' })).status).toBe(200);
    expect((await ask('GET /traffic')).body).toEqual(NO_DIRECTIVES);
    // What is not there is as good as gone.
    expect((await ask('POST /traffic/unset', { prefix: 'x' })).status).toBe(200);
  });

  it.each([
    undefined,
    {},
    { prefix: 1, weights: { a: 1 } },
    { prefix: 'x'.repeat(241), weights: { a: 1 } },
    { prefix: 'x', weights: {} },
    { prefix: 'x', weights: { a: 11 } },
    { prefix: 'x', weights: { A: 1 } },
    { prefix: 'x', weights: [1] },
    { prefix: 'x', weights: { a: 1 }, service: 1 },
  ])('refuses %j', async body => {
    expect(await ask('POST /traffic/set', body)).toMatchObject({
      status: 400,
      body: { error: expect.stringContaining('the body is invalid') },
    });
    expect((await ask('GET /traffic')).body).toEqual(NO_DIRECTIVES);
  });

  it('of an unknown service is refused, with a list of the known ones', async () => {
    expect(await ask('POST /traffic/unset', { prefix: 'x', service: 'y\n' })).toMatchObject({
      status: 404,
      body: { error: 'the asked node neither serves nor calls y?; it knows kv, members, session-dict' },
    });
  });

  it('is limited to a number of directives', { tags: 'long' }, async () => {
    for (let at = 0; at < DIRECTIVES_MAX; at++) members.changeTraffic('members', `t${at}`, { a: 1 });
    expect(await ask('POST /traffic/set', { prefix: 'more', weights: { a: 1 } })).toMatchObject({
      status: 409,
      body: { error: `members cannot take more than ${DIRECTIVES_MAX} directives` },
    });
    // One that is there may change.
    expect((await ask('POST /traffic/set', { prefix: 't1', weights: { a: 2 } })).status).toBe(200);
    for (let at = 0; at < DIRECTIVES_MAX; at++) members.changeTraffic('members', `t${at}`, undefined);
  });
});

describe('a node in no cluster', () => {
  it('says so on each path', async () => {
    const none = serviceRoutes(undefined);
    const bodies = { '/traffic/set': { prefix: 'x', weights: { a: 1 } }, '/traffic/unset': { prefix: 'x' } };
    for (const { method, path } of none)
      expect(await call(none, `${method} ${path}`, { body: bodies[path] })).toMatchObject({
        status: 409,
        body: { error: expect.stringContaining('no cluster') },
      });
  });

  it('after leaving changes nothing', async () => {
    await cluster.leave();
    expect(await ask('POST /traffic/set', { prefix: 'x', weights: { a: 1 } })).toMatchObject({ status: 409 });
    expect((await ask('GET /services')).body).toMatchObject({ standing: 'left', services: [] });
  });
});
