import { z } from 'zod';
import { Gate } from '../../../../../src/admin/api/io/gate.js';
import { type HttpListener, openHttp } from '../../../../../src/admin/api/io/http.js';
import { createApiServer } from '../../../../../src/admin/api/io/server.js';
import { invoke, type RawRequest } from '../../../../../src/admin/control/invoke.js';
import type { Response } from '../../../../../src/admin/control/response.js';
import type { ApiRequest, Caller, Method, Reply, Route } from '../../../../../src/admin/control/route.js';
import { ApiKeys } from '../../../../../src/admin/ops/access/keys.js';
import { Records } from '../../../../../src/broker/records/records.js';

const ADMINISTRATOR: Caller = { name: 'test', role: 'administrator', tenant: undefined };
const nothing = () => undefined;
export const SILENT = { debug: nothing, info: nothing, warn: nothing, error: nothing };
const ENV = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, log: SILENT };

/** Calls a route such as `GET /api/v1/clients/:id` without HTTP, and checks its answer against the response schema. */
export async function call(
  routes: readonly Route[],
  name: string,
  request: Partial<RawRequest> = {},
): Promise<Response> {
  const route = routes.find(({ method, path }) => `${method} ${path}` === name)!;
  const { signal } = new AbortController();
  const defaults = {
    params: {},
    query: {},
    body: undefined,
    headers: {},
    address: '127.0.0.1',
    caller: ADMINISTRATOR,
    signal,
  };
  const answer = (await invoke(route, { ...defaults, ...request })) as Response;
  if (answer.status === 200 && !route.isStream) route.response?.parse(answer.body);
  return answer;
}

export type Handler = (body: unknown, request: ApiRequest) => Reply | Promise<Reply>;

/** Opens a real administration port whose routes, such as `GET /thing`, are the given functions. */
export async function serveHandlers(
  handlers: ReadonlyMap<string, Handler>,
  token: string,
  port = 0,
): Promise<HttpListener> {
  const routes = [...handlers].map(([name, handler]): Route => {
    const [method, path] = name.split(' ') as [Method, string];
    return {
      method,
      path,
      summary: name,
      role: 'administrator',
      scope: 'cluster',
      ...(method === 'POST' && { body: z.unknown() }),
      handle: request => handler(request.body, request),
    };
  });
  const keys = new ApiKeys(new Records(undefined, SILENT));
  const gate = new Gate({ env: ENV, token, keys, isTls: false, staleRecords: () => 'auto' });
  const serve = await createApiServer({
    host: '127.0.0.1',
    allowedHosts: ['Broker.example'],
    gate,
    routes,
    log: SILENT,
  });
  return openHttp('admin', '127.0.0.1', port, async (request, response) => serve(request, response));
}
