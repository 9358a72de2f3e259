import { Metadata, type StatusObject, status } from '@grpc/grpc-js';
import type { RpcFailure, RpcFailureCode } from '../failure.js';
import type { CallContext } from '../transport.js';

/** The limits that client and server apply on top of gRPC. */
export interface GrpcLimits {
  /** The largest body in either direction. All nodes of a cluster should have the same value. */
  readonly messageBytesMax: number;
  /** Bytes that wait at the sender of a stream before `write` returns false. */
  readonly streamBufferBytes: number;
  /** Calls that run on one connection at a time; further ones wait at the caller. */
  readonly streamsMax: number;
  /** Milliseconds between pings. One that is not answered within twice as much more breaks the connection. */
  readonly keepAliveMs: number;
}

/**
 * Returns the time-out of a ping. It exceeds the ping interval, because a process that was stalled itself sees its
 * timer before the response. Interval and time-out together are still shorter than the underlay's detection of a frozen
 * host (about five seconds).
 */
export function pingTimeoutMs({ keepAliveMs }: GrpcLimits): number {
  return 2 * keepAliveMs;
}

export const GRPC_LIMITS: GrpcLimits = {
  messageBytesMax: 4 * 1024 * 1024,
  streamBufferBytes: 256 * 1024,
  streamsMax: 1_024,
  keepAliveMs: 1_500,
};

/** Longer deadlines (over 11 days) count as none, because gRPC's header and Node's timers cannot hold them. */
export const DEADLINE_MS_MAX = 1_000_000_000;

/**
 * The two gRPC methods. A header names the actual service and method, because gRPC serves only registered paths, and the
 * services of a node change at run time.
 */
export const UNARY_PATH = '/shoalmq.Rpc/Unary';
export const STREAM_PATH = '/shoalmq.Rpc/Stream';

/**
 * The value is `<method>/<server>/<tenant>/<deadline>`, with the first three URI-encoded. The deadline in milliseconds is
 * for streams, which gRPC does not end itself, and is empty if there is none. One header is cheaper than four.
 */
const DESTINATION_KEY = 'shoal-to';
/** The trailer that carries a handler's failure code. Without it, the status comes from gRPC itself. */
const FAILURE_KEY = 'shoal-failure';

/** The gRPC status that carries a failure to callers that know nothing of our trailer. */
const STATUS_OF: Readonly<Record<RpcFailureCode, status>> = {
  'server-not-found': status.NOT_FOUND,
  unavailable: status.UNAVAILABLE,
  throttled: status.RESOURCE_EXHAUSTED,
  deadline: status.DEADLINE_EXCEEDED,
  aborted: status.ABORTED,
  'unknown-outcome': status.UNKNOWN,
};

const DETAIL_CHARS_MAX = 1_024;

function isFailureCode(text: unknown): text is RpcFailureCode {
  return typeof text === 'string' && Object.hasOwn(STATUS_OF, text);
}

/** A failure that a handler gave, as the end of its call. */
export function failureStatus(failure: RpcFailure): { code: status; details: string; metadata: Metadata } {
  const metadata = new Metadata();
  metadata.set(FAILURE_KEY, failure.kind);
  const details = wellFormed(failure.detail.slice(0, DETAIL_CHARS_MAX));
  return { code: STATUS_OF[failure.kind], details, metadata };
}

/** The facts about a call that ended with a status other than OK. */
export interface CallEnd {
  readonly status: StatusObject;
  /** True if no stream was opened for the call, so it was never written to a connection. */
  readonly isUnsent: boolean;
  /** One message, one response. */
  readonly isUnary: boolean;
}

/**
 * Maps the end of a call to a failure. It returns `unavailable`, `throttled` or `aborted` only if no handler has seen
 * the call, or if the handler gave that code.
 *
 * | end | failure |
 * | --- | --- |
 * | trailers with FAILURE_KEY | the handler's code |
 * | no stream was opened: connection refused, TLS refused, no address, channel closing | unavailable |
 * | RST_STREAM REFUSED_STREAM, or GOAWAY (NO_ERROR) with a last stream id below this one's | unavailable |
 * | UNIMPLEMENTED: not a ShoalMQ server | unavailable |
 * | RESOURCE_EXHAUSTED instead of any answer, unary: larger than the server accepts | aborted |
 * | DEADLINE_EXCEEDED, on either side | deadline |
 * | anything else: connection lost, reset, answer too large or malformed, end without status | unknown-outcome |
 */
export function failureOf({ status: end, isUnsent, isUnary }: CallEnd, address: string): RpcFailure {
  const handlerCode = end.metadata.get(FAILURE_KEY)[0];
  if (isFailureCode(handlerCode)) return { kind: handlerCode, detail: end.details };
  const detail = `${address}: ${cleanDetails(end.details)}`;
  switch (end.code) {
    case status.DEADLINE_EXCEEDED:
      return { kind: 'deadline', detail };
    case status.UNIMPLEMENTED:
      return { kind: 'unavailable', detail };
    case status.RESOURCE_EXHAUSTED:
      if (isUnary && isTrailersOnly(end)) return { kind: 'aborted', detail };
      break;
    case status.UNAVAILABLE:
      if (isRefused(end)) return { kind: 'unavailable', detail };
      break;
  }
  return { kind: isUnsent ? 'unavailable' : 'unknown-outcome', detail };
}

/** Strips timestamps, empty notes and OpenSSL numbers from gRPC's details, and explains a TLS peer that hangs up. */
function cleanDetails(details: string | undefined): string {
  // A response that cannot be decompressed ends the call without details.
  return (details ?? 'the answer cannot be read')
    .replace(/\s*Resolution note:\s*$/, '')
    .replace(/ \(\d{4}-\d\d-\d\dT[\d:.]+Z\)/, '')
    .replace(/[\dA-F]+:error:[\dA-F]+:([^:]*):[^:]*:([^:]*):\S*\s*/, '$1: $2')
    .replace(
      /Last error: Failed to connect\.?$/,
      'The server hung up: does it speak TLS, and take this certificate?',
    );
}

/**
 * Detects REFUSED_STREAM by its text, because @grpc/grpc-js 1.14 drops the reset code and uses this text only for it.
 */
function isRefused(end: StatusObject): boolean {
  return end.details === 'Stream refused by server' && !isTrailersOnly(end);
}

/** Returns whether the server ended the call with a trailers-only response. A locally made status has no headers. */
function isTrailersOnly(end: StatusObject): boolean {
  return end.metadata.get('content-type').length > 0;
}

/** Returns the failure for a body over the size limit. */
export function tooLarge(bytes: number, bytesMax: number): RpcFailure {
  return { kind: 'aborted', detail: `a body of ${bytes} bytes is over the limit of ${bytesMax}: not sent` };
}

/** The method, server and tenant of a call. */
export interface Destination {
  readonly method: string;
  readonly server: string;
  readonly tenant: string;
  /** A stream's deadline. It is Infinity for unary calls, whose deadline gRPC carries. */
  readonly deadlineMs: number;
}

const KNOWN_MAX = 4_096;

/** Headers of calls by destination: gRPC copies them for each call. Forgets all when there are too many. */
export class DestinationHeaders {
  private readonly known = new Map<string, Metadata>();

  of(method: string, { server, tenant }: CallContext, deadlineMs: number): Metadata {
    const end = deadlineMs <= DEADLINE_MS_MAX ? `${Math.max(Math.ceil(deadlineMs), 0)}` : '';
    // The key uses lengths, because any separator could occur in a part and an ambiguous key would misroute a call.
    const key = `${method.length} ${server.length} ${method}${server}${tenant} ${end}`;
    const found = this.known.get(key);
    if (found !== undefined) return found;
    const metadata = new Metadata();
    metadata.set(DESTINATION_KEY, `${encoded(method)}/${encoded(server)}/${encoded(tenant)}/${end}`);
    if (this.known.size >= KNOWN_MAX) this.known.clear();
    this.known.set(key, metadata);
    return metadata;
  }
}

function encoded(text: string): string {
  return encodeURIComponent(wellFormed(text));
}

/** Destinations by header, since they recur. Forgets all when there are too many. */
export class DestinationReader {
  private readonly known = new Map<string, Destination>();

  /** Undefined when the header is malformed or absent. */
  read(metadata: Metadata): Destination | undefined {
    const text = metadata.get(DESTINATION_KEY)[0];
    if (typeof text !== 'string') return undefined;
    const found = this.known.get(text);
    if (found !== undefined) return found;
    const destination = parseDestination(text);
    if (destination === undefined) return undefined;
    if (this.known.size >= KNOWN_MAX) this.known.clear();
    this.known.set(text, destination);
    return destination;
  }
}

function parseDestination(text: string): Destination | undefined {
  const parts = text.split('/');
  if (parts.length !== 4) return undefined;
  const [method, server, tenant, deadline] = parts as [string, string, string, string];
  if (!/^\d{0,10}$/.test(deadline)) return undefined;
  try {
    return {
      method: decodeURIComponent(method),
      server: decodeURIComponent(server),
      tenant: decodeURIComponent(tenant),
      deadlineMs: deadline === '' ? Number.POSITIVE_INFINITY : Number(deadline),
    };
  } catch {
    return undefined;
  }
}

/**
 * The message that ends a caller's stream. Node's HTTP/2 cancels a stream by ending it and sending a reset later, so
 * the end of the HTTP/2 stream does not prove that the caller finished. A body that starts with these bytes is escaped
 * by prefixing them once more.
 */
export const END_MARK = Buffer.from([0xe0, 0xd5, 0x7a, 0x4d]);

function beginsWithMark(body: Uint8Array): boolean {
  return body[0] === 0xe0 && body[1] === 0xd5 && body[2] === 0x7a && body[3] === 0x4d;
}

export function marked(body: Uint8Array): Uint8Array {
  return beginsWithMark(body) ? Buffer.concat([END_MARK, body]) : body;
}

/** Returns the body as the caller wrote it, or undefined for the end mark. */
export function unmarked(message: Buffer): Buffer | undefined {
  if (!beginsWithMark(message)) return message;
  return message.length === END_MARK.length ? undefined : message.subarray(END_MARK.length);
}

/** Returns a view of the same bytes as a Buffer, which gRPC requires. */
export function asBuffer(body: Uint8Array): Buffer {
  return Buffer.isBuffer(body) ? body : Buffer.from(body.buffer, body.byteOffset, body.byteLength);
}

/** Replaces lone surrogates, on which the encodeURI that gRPC applies to details would throw. */
function wellFormed(text: string): string {
  return Buffer.from(text, 'utf8').toString('utf8');
}

export const IDENTITY = (body: Buffer): Buffer => body;
