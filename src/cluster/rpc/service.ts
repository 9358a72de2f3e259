import { assert } from '../../common/base/assert.js';

/**
 * A service is declared once, as a value; client, server skeleton and in-process binding take their types from it.
 *
 *     const inventory = defineService('inventory', {
 *       get: unary({ request: itemKey, response: item, idempotent: true, balance: 'weighted-round-robin' }),
 *       watch: bidiStream({ request: itemKey, response: item, balance: 'direct' }),
 *     });
 */

/**
 * Converts values to bytes and back, as FlatBuffers tables (table.ts) or opaque bytes. A value must not be changed
 * after it has been passed to RPC.
 */
export interface Codec<T> {
  encode(value: T): Uint8Array;
  /**
   * Returns undefined for malformed bytes from any source, and never throws. The value may keep a view of the bytes.
   */
  decode(bytes: Uint8Array): T | undefined;
}

/** The codec for bytes that RPC does not interpret. */
export const opaque: Codec<Uint8Array> = {
  encode: value => value,
  decode: bytes => bytes,
};

/**
 * Which of the servers that the tenant's traffic may use gets a call:
 *
 * - `direct`: the one whose id is the key, whatever the directives say.
 * - `weighted-round-robin`: each in turn, by the weights of their groups.
 */
export type Balance = 'direct' | 'weighted-round-robin';

export const DEADLINE_MS = 10_000;
/** The 4 MiB that every transport carries, minus the overhead of a frame. */
export const MESSAGE_BYTES_MAX = 4 * 1_024 * 1_024 - 64;

interface CommonSpec<Request, Response> {
  readonly request: Codec<Request>;
  readonly response: Codec<Response>;
  /** Whether running a request twice equals running it once. Only then is it resent after an unknown outcome. */
  readonly idempotent?: boolean;
  /** Largest encoded request and response (default 4 MiB). */
  readonly messageBytesMax?: number;
  /** The deadline of calls that give none (default 10,000). */
  readonly deadlineMs?: number;
}

/** The placement of a method whose key comes from the request. `direct` needs a key, and round robin does not. */
type RequestPlacement<Request> =
  | { readonly balance: 'direct'; key(request: Request): string }
  | { readonly balance: 'weighted-round-robin'; readonly key?: never };

/** The placement of a stream, whose key the caller gives when it opens the stream. */
interface OpenPlacement<B extends Balance> {
  readonly balance: B;
}

export type UnarySpec<Request, Response> = CommonSpec<Request, Response> & RequestPlacement<Request>;
export type OpenSpec<Request, Response, B extends Balance> = CommonSpec<Request, Response> & OpenPlacement<B>;

/** The fields that both kinds of method have. */
export interface Method<Request, Response> {
  readonly kind: 'unary' | 'bidi-stream';
  readonly request: Codec<Request>;
  readonly response: Codec<Response>;
  readonly idempotent: boolean;
  readonly balance: Balance;
  /** Returns a request's routing key. It is always '' for streams, whose caller gives the key. */
  keyOf(request: Request): string;
  readonly messageBytesMax: number;
  readonly deadlineMs: number;
}

/** One request, one response. */
export interface UnaryMethod<Request, Response> extends Method<Request, Response> {
  readonly kind: 'unary';
}
/** Messages both ways, tied to one server. */
export interface BidiStreamMethod<Request, Response, B extends Balance> extends Method<Request, Response> {
  readonly kind: 'bidi-stream';
  readonly balance: B;
}

/** A method of any kind, for code that does not depend on its request and response types. */
export type AnyMethod = UnaryMethod<unknown, unknown> | BidiStreamMethod<unknown, unknown, Balance>;

export type Methods = Readonly<Record<string, AnyMethod>>;

export interface Service<M extends Methods> {
  readonly name: string;
  readonly methods: M;
}

/**
 * @param name 1 to 40 of `a-z 0-9 . -`; the agent of its servers is `rpc.NAME`.
 */
export function defineService<const M extends Methods>(name: string, methods: M): Service<M> {
  assert(/^[a-z0-9][a-z0-9.-]{0,39}$/.test(name), `${name} is not a valid service name`);
  for (const method of Object.keys(methods))
    assert(/^[a-zA-Z][a-zA-Z0-9]{0,39}$/.test(method), `${method} is not a valid method name`);
  return { name, methods };
}

/** Returns the name by which transports address a method. */
export function methodPath(service: string, method: string): string {
  return `${service}/${method}`;
}

export function unary<Request, Response>(spec: UnarySpec<Request, Response>): UnaryMethod<Request, Response> {
  return { ...common(spec), kind: 'unary', balance: spec.balance, keyOf: keyOf(spec) };
}

export function bidiStream<Request, Response, const B extends Balance>(
  spec: OpenSpec<Request, Response, B>,
): BidiStreamMethod<Request, Response, B> {
  return { ...common(spec), kind: 'bidi-stream', balance: spec.balance, keyOf: noKey };
}

function common<Request, Response>(spec: CommonSpec<Request, Response>) {
  const { request, response } = spec;
  const messageBytesMax = spec.messageBytesMax ?? MESSAGE_BYTES_MAX;
  const deadlineMs = spec.deadlineMs ?? DEADLINE_MS;
  assert(
    messageBytesMax >= 1 && messageBytesMax <= MESSAGE_BYTES_MAX,
    'messageBytesMax is at most MESSAGE_BYTES_MAX',
  );
  assert(deadlineMs > 0, 'deadlineMs is more than 0');
  return { request, response, idempotent: spec.idempotent ?? false, messageBytesMax, deadlineMs };
}

function keyOf<Request>(spec: RequestPlacement<Request>): (request: Request) => string {
  return spec.key === undefined ? noKey : request => spec.key!(request);
}

function noKey(): string {
  return '';
}
