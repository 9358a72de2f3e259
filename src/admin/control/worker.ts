/** A worker thread's side of threads.ts, and the declarations that both sides share. Nothing here may import zod. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { MessagePort } from 'node:worker_threads';
import type { Auth } from '../../broker/auth/io/open-auth.js';
import type { Config } from '../../broker/config/config.js';
import type { WillPolicy } from '../../broker/mqtt/connection/connection.js';
import type { Shard } from '../../broker/mqtt/shard.js';
import { AssertionError } from '../../common/base/assert.js';
import type { ClusterEnv, Log } from '../../common/base/env.js';
import { type ErrorCode, ShoalError } from '../../common/base/errors.js';
import type { TimeOrigin } from '../../common/base/io/steady-clock.js';
import type { FileState } from '../../common/base/io/watched-file.js';
import type { SinkPool } from '../../integrations/sink/io/sink-thread.js';

/** The name of a message between threads, with the types of its value and, if it is a question, of its response. */
export type ThreadMessage<Value, Response = void> = string & { readonly types: (value: Value) => Response };

/** Declares a message. Its name must be unique, and its value must survive structured cloning. */
export function threadMessage<Value, Response = void>(name: string): ThreadMessage<Value, Response> {
  return name as ThreadMessage<Value, Response>;
}

/** A message on a thread's control port, in either direction. One with an `id` requires a response. */
export interface Envelope {
  readonly kind: 'message';
  readonly name: string;
  readonly value: unknown;
  readonly id?: number;
}

export interface ResponseEnvelope {
  readonly kind: 'answer';
  readonly id: number;
  readonly value?: unknown;
  readonly error?: { readonly code?: ErrorCode; readonly message: string };
}

/** Several questions, or several responses, in one message. */
export const QUESTIONS = threadMessage<readonly Envelope[]>('questions');
export const RESPONSES = threadMessage<readonly ResponseEnvelope[]>('responses');

/** A feature's part in each mqtt thread. It starts before the thread gets any message or client. */
export type ThreadFeature = (context: ThreadContext) => ThreadHooks | undefined;

export interface ThreadHooks {
  /** A listener opens in this thread only when this has resolved. */
  beforeListening?(): Promise<void>;
  /** Called when a reload has replaced `config` and `auth`. */
  reload?(): void;
  /** Returns the hooks to use in place of those that `config` names, which it then owns. It must not fail. */
  extendAuth?(config: Config, configured: Auth): Promise<Auth>;
  close?(): Promise<void>;
  /** Called after `close`, when the connections have ended and the thread dispatches no further message. */
  afterLastMessage?(): void;
}

/** An mqtt thread as a feature sees it. A reload replaces `config`, `auth` and `willPolicy`. */
export interface ThreadContext {
  readonly main: MainThread;
  readonly shard: Shard;
  readonly env: ClusterEnv;
  readonly origin: TimeOrigin;
  readonly config: Config;
  readonly auth: Auth;
  /** Says what happens to the wills of clients that the node sends away. */
  readonly willPolicy: WillPolicy;
  /** The secrets from which the listeners derive the keys of TLS session tickets. */
  readonly ticketSecrets: { all: readonly Uint8Array[] };
  /** Opens the hooks of a configuration beside those in force. The caller closes them. */
  openAuth(config: Config): Promise<Auth>;
  /** Replaces `auth`, because `extendAuth` has another result now, and checks the connected clients. */
  renewAuth(): Promise<void>;
  readonly openSinkPool: () => Promise<SinkPool>;
  /** Returns the state of each file that this thread watches. */
  readonly fileStates: () => FileState[];
}

/** The main thread, as a worker sees it. */
export class MainThread {
  private readonly port: {
    postMessage(message: Envelope | ResponseEnvelope, transfer: MessagePort[]): void;
  };
  private readonly log: Log;
  private readonly fail: (error: unknown) => void;
  private readonly handlers = new Map<string, (value: never) => unknown>();
  private lastTurn = Promise.resolve();
  private readonly responses: ResponseEnvelope[] = [];
  private isClosed = false;

  /** `fail` ends the thread, so that it is restarted. */
  constructor(port: MainThread['port'], log: Log, fail: (error: unknown) => void) {
    this.port = port;
    this.log = log;
    this.fail = fail;
    this.on(QUESTIONS, questions => {
      for (const question of questions) void this.receive(question, this.respondWithOthers);
    });
  }

  /**
   * Sets the handler of a message or a question. If it fails on a message, the thread ends. If it fails on a question,
   * the main thread gets the error, and only a violated invariant ends the thread.
   */
  on<Value, Response>(
    name: ThreadMessage<Value, Response>,
    handle: (value: Value) => NoInfer<Response | Promise<Response>>,
  ): void {
    this.handlers.set(name, handle);
  }

  /** `ports` lists the message ports in the value, which move to the main thread. */
  report<Value>(name: ThreadMessage<Value>, value: NoInfer<Value>, ports: MessagePort[] = []): void {
    this.port.postMessage({ kind: 'message', name, value }, ports);
  }

  /** Resolves in a turn of its own, so that clients are served between any two costly answers. */
  ownTurn(): Promise<void> {
    this.lastTurn = this.lastTurn.then(() => nextTurn());
    return this.sharedTurn();
  }

  /** Keeps a cheap answer behind those that have called `ownTurn` before, without a turn of its own. */
  async sharedTurn(): Promise<void> {
    await this.lastTurn;
    if (this.isClosed) await new Promise(() => undefined);
  }

  async receive({ name, value, id }: Envelope, respond = this.respond): Promise<void> {
    try {
      const response = await this.handlers.get(name)!(value as never);
      if (id !== undefined) respond({ kind: 'answer', id, value: response });
    } catch (error) {
      if (id === undefined || error instanceof AssertionError) return this.fail(error);
      const isExpected = error instanceof ShoalError;
      if (!isExpected)
        this.log.error({ question: name, err: String(error) }, 'a question could not be answered');
      const shown = isExpected ? { code: error.code, message: error.message } : { message: String(error) };
      respond({ kind: 'answer', id, error: shown });
    }
  }

  private readonly respond = (response: ResponseEnvelope): void => this.port.postMessage(response, []);

  /** The responses of one turn leave together, and none waits for a slower one. */
  private readonly respondWithOthers = (response: ResponseEnvelope): void => {
    if (this.responses.push(response) === 1)
      setImmediate(() => this.report(RESPONSES, this.responses.splice(0)));
  };

  close(): void {
    this.isClosed = true;
  }
}
