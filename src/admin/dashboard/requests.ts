import {
  type HttpRequest,
  type InputArguments,
  type InputOf,
  type ItemOf,
  type ListName,
  type Pages,
  type ResultOf,
  type RouteName,
  readPages,
  requestOf,
} from '../api/calls.js';
import type { Consequence } from '../control/consequences.js';
import type { Caller } from '../control/route.js';

/** The status of a request that got no response. */
export const NO_RESPONSE = 0;

/** A request that the node refused or did not answer. */
export class RequestError extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** The node has refused a change, because the settings no longer have the version on which it was based. */
export class ConflictError extends RequestError {
  /** Their present version. */
  readonly version: string;

  constructor(message: string, version: string) {
    super(412, message);
    this.version = version;
  }
}

/** The node has refused a change, because it has consequences that the request did not accept. */
export class ConsentError extends RequestError {
  readonly consequences: readonly Consequence[];

  constructor(message: string, consequences: readonly Consequence[]) {
    super(409, message);
    this.consequences = consequences;
  }
}

/** The session's cookie is sent to every port of the host. This token is kept for one origin, and proves the page. */
const CSRF_TOKEN = 'shoalmq.csrf';
/** A frozen node keeps its connections open, so only a deadline tells it from a working one. */
const READ_MS_MAX = 10_000;

let sessionEnded: () => void = () => undefined;

/** Sets the function that is called when the node no longer accepts the session. */
export function onSessionEnded(listener: () => void): void {
  sessionEnded = listener;
}

let changed: () => void = () => undefined;

/** Sets the function that is called after each call that may have changed something, also if it has failed. */
export function onChange(listener: () => void): void {
  changed = listener;
}

function noResponse(): never {
  throw new RequestError(NO_RESPONSE, 'the node does not answer; check that it is running');
}

async function send(
  { method, path, body, headers }: HttpRequest,
  signal: AbortSignal | null,
): Promise<Response> {
  // A browser resolves these segments, even when they are percent-encoded, and would call another route.
  if (/\/\.\.?(\/|$)/.test(path.split('?', 1)[0]!))
    throw new RequestError(400, 'a browser cannot address the names "." and ".."; use the command line');
  const response = await fetch(`.${path}`, {
    method,
    headers: { ...headers, 'X-CSRF-Token': localStorage.getItem(CSRF_TOKEN) ?? '' },
    body: body === undefined ? null : JSON.stringify(body),
    signal,
  }).catch(noResponse);
  if (response.ok) return response;
  if (response.status === 401 && path !== '/api/v1/session') sessionEnded();
  const { error, version, consequences } = await response.json().catch(() => ({}));
  if (consequences !== undefined) throw new ConsentError(error, consequences);
  if (response.status === 412 && version !== undefined) throw new ConflictError(error, version);
  throw new RequestError(response.status, error ?? `the node answered with status ${response.status}`);
}

async function resultOf<T>(response: Response): Promise<T> {
  return response.status === 204 ? (undefined as T) : response.json().catch(noResponse);
}

/** Calls a route, and waits for as long as it takes, because a change may go on after the page has given up. */
export async function call<Name extends RouteName>(
  name: Name,
  ...[input]: InputArguments<Name>
): Promise<ResultOf<Name>> {
  const request = requestOf(name, input);
  const isReading = request.method === 'GET' || /[?&]dryRun=true|\/test$/.test(request.path);
  return resultOf(await send(request, null).finally(() => isReading || changed()));
}

/** Gives up when `signal` is aborted, or if the node takes too long. */
async function get<T>(request: HttpRequest, signal: AbortSignal, waitMs = 0): Promise<T> {
  return resultOf(await send(request, AbortSignal.any([signal, AbortSignal.timeout(READ_MS_MAX + waitMs)])));
}

/** `waitMs` is the time for which the route itself may work. */
export function read<Name extends RouteName>(
  name: Name,
  input: InputOf<Name>,
  signal: AbortSignal,
  waitMs = 0,
): Promise<ResultOf<Name>> {
  return get(requestOf(name, input), signal, waitMs);
}

/** Reads `input.limit` items of a list, or all of them, with as many requests as that takes. */
export function readList<Name extends ListName>(
  name: Name,
  input: InputOf<Name>,
  signal = new AbortController().signal,
): Promise<Pages<ItemOf<Name>>> {
  return readPages(name, input, request => get(request, signal));
}

/** Yields the items of a streamed response, in the batches in which they arrive. */
export async function* stream<Name extends RouteName>(
  name: Name,
  input: InputOf<Name>,
  signal: AbortSignal,
): AsyncIterable<ResultOf<Name>[]> {
  const response = await send(requestOf(name, input), signal);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  const next = () => reader.read().catch(noResponse);
  let rest = '';
  for (let chunk = await next(); !chunk.done; chunk = await next()) {
    const lines = (rest + chunk.value).split('\n');
    rest = lines.pop()!;
    yield lines.filter(line => line !== '').map(line => JSON.parse(line));
  }
}

/** Calls `listener` when another tab logs in or out. All tabs share the session, so this one then has another caller too. */
export function onSessionReplaced(listener: () => void): void {
  addEventListener('storage', ({ key }) => key === CSRF_TOKEN && listener());
}

export async function logIn(body: InputOf<'POST /api/v1/session'>['body']): Promise<Caller> {
  const { csrfToken, name, role, tenant } = await call('POST /api/v1/session', { body });
  localStorage.setItem(CSRF_TOKEN, csrfToken);
  return { name, role, tenant };
}

/** Returns whether this browser has logged in before, and not logged out since. */
export function hadSession(): boolean {
  return localStorage.getItem(CSRF_TOKEN) !== null;
}

export async function currentCaller(): Promise<Caller | undefined> {
  if (!hadSession()) return undefined;
  return call('GET /api/v1/session').then(
    ({ name, role, tenant }) => ({ name, role, tenant }),
    () => undefined,
  );
}

export async function logOut(): Promise<void> {
  await call('DELETE /api/v1/session').catch(() => undefined);
  localStorage.removeItem(CSRF_TOKEN);
  sessionEnded();
}

/** Returns an error's message as a sentence. */
export function messageOf(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error);
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.?]$/.test(text) ? '' : '.'}`;
}
