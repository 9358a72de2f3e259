import type { Agenda } from './agenda.js';
import type { Announcement } from './announcement.js';
import { type RpcFailure, rpcFailure } from './failure.js';
import type { AnyMethod, Methods, Service } from './service.js';
import type { CallContext, StreamSink } from './transport.js';
import type { Wire } from './wire.js';

export interface ServerLimits {
  /** The most unary calls in progress, 10,000 by default. Further ones fail at once with `throttled`. */
  readonly callsMax: number;
  /** Open streams (10,000). */
  readonly streamsMax: number;
}

export const SERVER_LIMITS: ServerLimits = { callsMax: 10_000, streamsMax: 10_000 };

/** A stream as its server sees it. It cannot move to another server, so a drain waits for it. */
export interface ServedStream {
  /** Called when the server starts to drain. */
  draining(): void;
  /** Fails all unanswered requests with `failure`, because the server stops. */
  stop(failure: RpcFailure): void;
}

/** A unary call that waits for its handler. */
export interface ServedCall {
  failed(failure: RpcFailure): void;
}

/** The dependencies of a stream's server side. */
export interface StreamParts {
  readonly served: ServedService;
  readonly method: AnyMethod;
  readonly wire: Wire;
  readonly context: CallContext;
  readonly sink: StreamSink<unknown>;
}

/** One server of one service in this process. */
export class ServedService {
  readonly service: Service<Methods>;
  readonly handlers: Readonly<Record<string, unknown>>;
  readonly limits: ServerLimits;
  readonly agenda: Agenda;
  announcement: Announcement;
  readonly streams = new Set<ServedStream>();
  readonly calls = new Set<ServedCall>();
  /** New work is refused from now on. */
  isClosing = false;
  /** Called when a call or stream has made progress or ended. */
  onProgress: (() => void) | undefined;

  constructor(
    service: Service<Methods>,
    handlers: Readonly<Record<string, unknown>>,
    announcement: Announcement,
    limits: ServerLimits,
    agenda: Agenda,
  ) {
    this.service = service;
    this.handlers = handlers;
    this.announcement = announcement;
    this.limits = limits;
    this.agenda = agenda;
  }

  get isIdle(): boolean {
    return this.calls.size + this.streams.size === 0;
  }

  /** Fails all remaining calls and streams with `unknown-outcome`. */
  stop(): void {
    this.isClosing = true;
    for (const call of [...this.calls]) call.failed(STOPPED);
    for (const stream of [...this.streams]) stream.stop(STOPPED);
  }

  streamClosed(stream: ServedStream): void {
    this.streams.delete(stream);
    this.onProgress?.();
  }

  callClosed(call: ServedCall): void {
    this.calls.delete(call);
    this.onProgress?.();
  }
}

const STOPPED = rpcFailure('unknown-outcome', 'the server stopped before it answered');
