/** Helpers for the tests of stored bridges and chains. */
import { expect } from 'vitest';
import { ApiClient } from './api-client.js';
import type { Broker } from './broker.js';
import { attempt, type ConnectOptions, connackCode } from './client/client.js';
import { eventually } from './deadline.js';
import type { SinkTarget } from './http-target.js';

export const ANN = { version: 5, username: 'ann', password: 'wonderland' } as const;
export const USERS = { links: [{ kind: 'users' }] };
export const RULES = { links: [{ kind: 'rules' }] };

/** Sends a request such as `PUT /chains/login` below /api/v1/definitions, expects a status, and returns the body. */
export async function define(broker: Broker, request: string, body?: object, status = 200) {
  const response = await new ApiClient(broker).send(request.replace(/ |$/, ' /api/v1/definitions'), body);
  expect(response.status, JSON.stringify(response.body)).toBe(status);
  return response.body;
}

export async function addAnn(broker: Broker): Promise<void> {
  expect(await new ApiClient(broker).status('PUT /api/v1/users/ann', { password: ANN.password })).toBe(200);
}

export async function loginCode(
  target: Parameters<typeof attempt>[0],
  options: ConnectOptions = {},
): Promise<number> {
  const client = await attempt(target, { version: 5, ...options });
  client.drop();
  return connackCode(client);
}

export async function alarmsOf(broker: Broker): Promise<string> {
  const { findings } = (await new ApiClient(broker).send('GET /api/v1/status')).body;
  return JSON.stringify(findings.filter(({ name }: { name: string }) => name === 'definitions'));
}

/** A sink may repeat a message after a change or a kill. */
export function expectWritten(target: SinkTarget, name: string, texts: readonly string[]): Promise<void> {
  return eventually(async () =>
    expect([...new Set((await target.read(name)).map(({ payload }) => `${payload}`))]).toEqual(texts),
  );
}
