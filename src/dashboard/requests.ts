import { type InputArguments, type ResultOf, type RouteName, requestOf } from '../api/calls.js';
import type { Caller, Method } from '../control/route.js';

export type Query = Readonly<Record<string, string | number | boolean | undefined>>;

/** A request that the node refused or did not answer. `status` is 0 if there was no answer. */
export class RequestError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** The session's cookie is sent to every port of the host. This token is kept for one origin, and proves the page. */
const CSRF_TOKEN = 'shoalmq.csrf';
const SESSION = '/api/v1/session';

let loggedOut: () => void = () => undefined;

export function onLoggedOut(listener: () => void): void {
  loggedOut = listener;
}

/** Appends the parameters that are neither undefined nor empty. */
export function withQuery(path: string, query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text === '' ? path : `${path}${path.includes('?') ? '&' : '?'}${text}`;
}

async function send(method: Method, path: string, body?: object, signal?: AbortSignal): Promise<Response> {
  // A browser resolves these segments, even when they are percent-encoded, and would call another route.
  if (/\/\.\.?(\/|$)/.test(path.split('?', 1)[0]!))
    throw new RequestError(400, 'a browser cannot address the names "." and ".."; use the command line');
  const response = await fetch(`.${path}`, {
    method,
    headers: { 'X-CSRF-Token': localStorage.getItem(CSRF_TOKEN) ?? '' },
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null,
  }).catch(() => {
    throw new RequestError(0, 'the node does not answer; check that it is running');
  });
  if (response.ok) return response;
  if (response.status === 401 && path !== SESSION) loggedOut();
  const { error } = await response.json().catch(() => ({}));
  throw new RequestError(response.status, error ?? `the node answered with status ${response.status}`);
}

export async function request<T>(
  method: Method,
  path: string,
  body?: object,
  signal?: AbortSignal,
): Promise<T> {
  const response = await send(method, path, body, signal);
  return response.status === 204 ? (undefined as T) : response.json();
}

/** Calls a route with the types of the API's table, as in `call('POST /api/v1/clients/:id/kick', { id, tenant, body })`. */
export function call<Name extends RouteName>(
  name: Name,
  ...[input]: InputArguments<Name>
): Promise<ResultOf<Name>> {
  const { method, path, body } = requestOf(name, input);
  return request(method, path, body);
}

/** Yields the items of a streamed response, in the batches in which they arrive. */
export async function* stream<T>(path: string, signal: AbortSignal): AsyncIterable<T[]> {
  const response = await send('GET', path, undefined, signal);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split('\n');
    rest = lines.pop()!;
    yield lines.filter(line => line !== '').map(line => JSON.parse(line));
  }
}

export async function logIn(
  credentials: { code: string } | { key: string; secret: string },
): Promise<Caller> {
  const { csrfToken, name, role, tenant } = await call('POST /api/v1/session', { body: credentials });
  localStorage.setItem(CSRF_TOKEN, csrfToken);
  return { name, role, tenant };
}

export async function currentCaller(): Promise<Caller | undefined> {
  if (localStorage.getItem(CSRF_TOKEN) === null) return undefined;
  return request<Caller>('GET', SESSION).catch(() => undefined);
}

export async function logOut(): Promise<void> {
  await call('DELETE /api/v1/session').catch(() => undefined);
  localStorage.removeItem(CSRF_TOKEN);
  loggedOut();
}

/** Returns an error's message as a sentence. */
export function messageOf(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error);
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${text.endsWith('.') ? '' : '.'}`;
}
