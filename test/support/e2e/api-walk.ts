/** Walks the whole table of routes on a running broker, so that every route is tested the moment it is added. */
import { beforeAll, expect, it } from 'vitest';
import { routeTable } from '../../../src/admin/api/table.js';
import { isChange, type Route } from '../../../src/admin/control/route.js';
import { isObject } from '../../../src/common/base/json.js';
import { cases, randomFor } from '../seed.js';
import { ApiClient, type Response } from './api-client.js';
import { type Operation, operationsOf, RequestGenerator } from './api-requests.js';
import type { Broker } from './broker.js';
import { connect } from './client/client.js';

const ROUTES = await routeTable({ context: { use: () => ({}) } } as never);
const nameOf = ({ method, path }: Route | Operation) =>
  `${method} ${path.replace(/\{(\w+)\}/g, ':$1').replace('{*}', '*')}`;

/** The client id, topic and user of the default tenant that the generated requests name. */
const KNOWN = 'known';
/** This text is in the default tenant's data but in no request, so no other tenant may ever see it. */
const PRIVATE = 'confidential';

/** `skipped` are the routes that an administrator's generated requests leave out, because they would take a cluster apart. */
export function walkSuite(brokerOf: () => Broker, skipped: readonly string[] = []): void {
  const random = randomFor('api walk');
  const valid = new RequestGenerator(random, [KNOWN], 0);
  let api: ApiClient;
  let all: { readonly route: Route; readonly operation: Operation }[];

  beforeAll(async () => {
    api = new ApiClient(brokerOf());
    const operations = operationsOf((await api.send('GET /api/v1/openapi.json')).body);
    expect(operations.map(nameOf).sort()).toEqual(ROUTES.map(nameOf).sort());
    // The routes of store groups repeat those of the default group, so only the search walks them.
    const walked = operations.filter(({ path }) => cases(1) > 1 || !path.startsWith('/groups/'));
    all = walked.map(operation => ({
      operation,
      route: ROUTES.find(one => nameOf(one) === nameOf(operation))!,
    }));
  });

  /** Sends a request, and checks that the response is one that the document describes. */
  async function send(caller: ApiClient, route: Route, [line, body]: [string, unknown]): Promise<Response> {
    const response = await caller.send(line, body);
    const what = `${line.slice(0, 300)} ${JSON.stringify(body)?.slice(0, 300)} → ${JSON.stringify(response.body)?.slice(0, 300)}`;
    expect(response.status, what).not.toBe(500);
    if (response.status < 300 && response.body !== undefined)
      expect(route.response?.safeParse(response.body).error?.issues, what).toBeUndefined();
    if (response.status >= 400 && response.status < 500 && route.path.startsWith('/api/'))
      expect(response.body, what).toHaveProperty(route.path.startsWith('/api/v5/') ? 'code' : 'error');
    return response;
  }

  /** A queue that stayed would hold a session, and the broker would seem to leak it. */
  async function deleteQueues(): Promise<void> {
    for (const { tenant, name } of (await api.send('GET /api/v1/queues')).body.items) {
      const path = `/api/v1/queues/${encodeURIComponent(name)}?tenant=${encodeURIComponent(tenant)}`;
      expect(await api.status(`DELETE ${path}`), path).toBe(204);
    }
  }

  it('no route grants more than its kind may', () => {
    const where = (holds: (route: Route) => boolean) => ROUTES.filter(holds).map(nameOf).sort();
    const isFile = ({ method, path, response }: Route) =>
      method === 'GET' && !path.startsWith('/api/') && !response;
    expect(where(route => route.role === 'public' && !isFile(route))).toEqual([
      'GET /api/v1/sign-on',
      'GET /api/v5/status',
      'POST /api/v1/session',
      'POST /api/v1/sign-on',
    ]);
    expect(where(({ role, scope }) => role !== 'public' && (role === 'any' || scope === 'none'))).toEqual([
      'DELETE /api/v1/session',
      'GET /api/v1/openapi.json',
      'GET /api/v1/session',
      'GET /api/v1/websocket-listeners',
      'POST /api/v1/login-links',
    ]);
    expect(
      where(({ role, method, isReadOnly }) => role === 'viewer' && method !== 'GET' && !isReadOnly),
    ).toEqual([]);
    expect(where(({ role, path }) => role === 'publisher' && !path.includes('/publish'))).toEqual([]);
  });

  it('every route refuses a caller without a key, and every role but its own', async () => {
    const callers = {
      viewer: await api.newKey('viewer', 'viewer'),
      publisher: await api.newKey('publisher', 'publisher'),
    };
    for (const { route, operation } of all.filter(one => one.route.role !== 'public')) {
      const request = valid.request(operation);
      expect((await send(new ApiClient(brokerOf(), {}), route, request)).status, request[0]).toBe(401);
      for (const [role, caller] of Object.entries(callers)) {
        const { status } = await send(caller, route, request);
        expect([401, 403].includes(status), `${request[0]} as ${role}`).toBe(
          ![role, 'any'].includes(route.role),
        );
      }
    }
  });

  it("no route shows or changes anything of another tenant for a tenant's key", async () => {
    const victim = await connect(brokerOf(), {
      version: 5,
      clientId: KNOWN,
      username: PRIVATE,
      clean: false,
      expiry: 600,
    });
    await victim.publish(KNOWN, PRIVATE, { qos: 1, retain: true });
    await victim.subscribe([KNOWN, `${PRIVATE}/#`], { qos: 1 });
    await victim.receive({ payload: PRIVATE });
    await api.send('POST /api/v1/bans', { kind: 'user', who: KNOWN, reason: PRIVATE });
    const state = async () => {
      const paths = ['bans?tenant=default', 'subscriptions?tenant=default', 'retained?tenant=default'];
      const pages = await Promise.all(paths.map(path => api.send(`GET /api/v1/${path}`)));
      const bans = (await api.send('GET /api/v5/banned')).body.data;
      return [bans, ...pages.map(({ body }) => body.items)];
    };
    const before = await state();
    const stranger = await api.newKey('stranger', 'administrator', 'other');
    // Base64 of a payload that begins with the text has this beginning.
    const leak = new RegExp(`${PRIVATE}|${Buffer.from(PRIVATE).toString('base64')}|"tenant":"default"`);
    for (const { route, operation } of all.filter(one => one.route.scope !== 'none')) {
      const named = valid.request(operation, { tenant: 'default' });
      expect((await send(stranger, route, named)).status, named[0]).toBe(403);
      for (let i = 0; route.scope === 'tenant' && i < cases(1); i++) {
        const request = valid.request(operation, { tenant: undefined });
        expect(JSON.stringify((await send(stranger, route, request)).body) ?? '', request[0]).not.toMatch(
          leak,
        );
      }
    }
    await victim.expectNoMore();
    expect(await state()).toEqual(before);
  });

  it('no change is made for a request that names a tenant in a way that its route does not use', async () => {
    for (const { route, operation } of all.filter(
      one => isChange(one.route) && !skipped.includes(nameOf(one.route)),
    )) {
      const [line, body] = valid.request(operation, { tenant: undefined });
      const requests: [string, unknown][] = [
        [`${line}&tenant_id=acme`, body],
        [line, Array.isArray(body) ? undefined : { ...(body as object), tenantId: 'acme' }],
      ];
      for (const request of requests) expect((await send(api, route, request)).status, request[0]).toBe(400);
    }
  });

  it("every route of a tenant takes it in the query or in the body, and from no other tenant's key", async () => {
    const own = await api.newKey('of-a-tenant', 'administrator', 'own');
    for (const { route, operation } of all.filter(one => one.route.scope === 'tenant')) {
      const [line, body = {}] = valid.request(operation, { tenant: undefined });
      if (route.method === 'GET') {
        const { status, headers } = await own.send(`${line}&tenant_id=other`);
        if (status < 300) expect(headers.warning, line).toContain('tenant_id');
      } else if (!Array.isArray(body)) {
        const named = { ...(body as object), tenant: 'other' };
        expect(await own.status(line, named), line).toBe(403);
        expect(JSON.stringify((await api.send(`${line}&tenant=own`, named)).body), line).toContain(
          'different tenants',
        );
      }
    }
  });

  it('generated requests get the documented responses, and never a 500', async () => {
    const odd = new RequestGenerator(random, [KNOWN, KNOWN, 'default', '10.0.0.0/8', '1'], 0.1);
    await connect(brokerOf(), { version: 5, clientId: KNOWN, clean: false, expiry: 600 });
    const kept = all.filter(({ route }) => !skipped.includes(nameOf(route)));
    for (let round = 0; round < cases(1); round++)
      for (const { route, operation } of random.sample(kept, kept.length)) {
        const [line, body] = odd.request(operation);
        // No device responds here, so a call would wait for its whole time-out.
        if (route.waits && isObject(body)) body.timeoutSeconds = 1;
        // Later tests need the default tenant, so it is neither limited nor deleted.
        await send(api, route, [line.replace('/tenants/default', '/tenants/other'), body]);
      }
    await deleteQueues();
  });
}
