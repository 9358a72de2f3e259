/** The way from the main thread to its workers, over their control ports. worker.ts is the other side. */
import { ShoalError } from '../../common/base/errors.js';
import { CounterBlock } from '../../common/base/metrics.js';
import { type Envelope, QUESTIONS, RESPONSES, type ResponseEnvelope, type ThreadMessage } from './worker.js';

/** The main thread's handle on one worker thread. The handle survives restarts of the thread. */
export interface WorkerThread {
  readonly role: 'mqtt' | 'match' | 'apply';
  /** The thread's number among those of its role. */
  readonly index: number;
  readonly name: string;
  /** The thread's index in the mesh of rings. */
  readonly peer: number;
  readonly block: CounterBlock;
  /** False for a surplus thread: the configuration may ask for more threads than a role can use. */
  readonly hasWork: boolean;
  /** Settles when the current incarnation ends. Each incarnation has a promise of its own. */
  readonly ended: Promise<{ readonly kind: 'stopped' | 'failed' }>;
  start(input: object): Promise<void>;
  send(envelope: Envelope): void;
}

/** The most questions that wait for one thread. Further ones fail at once. */
const WAITING_MAX = 4_096;

type Waiting = Map<
  number,
  { settle: ((response: Omit<ResponseEnvelope, 'kind' | 'id'>) => void) | undefined }
>;

export class Threads {
  /** The counters of the main thread. */
  readonly block = new CounterBlock();
  /** The workers, in the order of the mesh. It is empty while the features start. */
  readonly all: readonly WorkerThread[];
  /** Sends a frame (contract/) through a thread's ring. */
  readonly sendFrame: (thread: WorkerThread, bytes: Uint8Array, end: number) => void;
  private readonly published = new Map<string, () => unknown>();
  private readonly publishedToStores = new Map<string, () => unknown>();
  private readonly listeners = new Map<string, (value: never, thread: WorkerThread) => void>();
  /** The unanswered questions of each running thread. */
  private readonly waiting = new Map<WorkerThread, Waiting>();
  /** The questions of `requestWithOthers` that have not been sent yet. */
  private readonly gathered = new Map<WorkerThread, Envelope[]>();
  private readonly deathListeners: ((thread: WorkerThread) => void)[] = [];
  private lastId = 0;

  constructor(all: readonly WorkerThread[], sendFrame: Threads['sendFrame']) {
    this.all = all;
    this.sendFrame = sendFrame;
    this.onReport(RESPONSES, (responses, thread) => {
      for (const response of responses) this.receive(thread, response);
    });
  }

  get mqtt(): WorkerThread[] {
    return this.all.filter(({ role }) => role === 'mqtt');
  }

  get stores(): WorkerThread[] {
    return this.all.filter(({ role, hasWork }) => role === 'apply' && hasWork);
  }

  /** The counters of all threads, including the main thread. */
  get blocks(): CounterBlock[] {
    return [this.block, ...this.all.map(({ block }) => block)];
  }

  /** Sends a message to one thread. It is lost if the thread is down. */
  send<Value>(thread: WorkerThread, name: ThreadMessage<Value>, value: NoInfer<Value>): void {
    thread.send({ kind: 'message', name, value });
  }

  /**
   * Sends state to all mqtt threads. A thread that starts later gets the last value before it serves anything. If `value`
   * is only a change, `whole` returns the state for such a thread.
   */
  publish<Value>(
    name: ThreadMessage<Value>,
    value: NoInfer<Value>,
    whole = (): NoInfer<Value> => value,
  ): void {
    this.published.set(name, whole);
    for (const thread of this.mqtt) this.send(thread, name, value);
  }

  /** Sends state to all stores, as `publish` does to the mqtt threads. */
  publishToStores<Value>(
    name: ThreadMessage<Value>,
    value: NoInfer<Value>,
    whole: () => NoInfer<Value>,
  ): void {
    this.publishedToStores.set(name, whole);
    for (const thread of this.stores) this.send(thread, name, value);
  }

  /** Returns all published state, in the order in which each name was first published. */
  get state(): Envelope[] {
    return envelopesOf(this.published);
  }

  /** Resolves with the thread's response. Rejects if the thread refuses, is down, ends first or misses `timeoutMs`. */
  request<Value, Response>(
    thread: WorkerThread,
    name: ThreadMessage<Value, Response>,
    value: NoInfer<Value>,
    timeoutMs?: number,
  ): Promise<Response> {
    return this.ask(thread, timeoutMs, id => {
      this.sendGathered(thread);
      thread.send({ kind: 'message', name, value, id });
    });
  }

  /** Asks all mqtt threads, and returns their responses in order. Rejects if any request does. */
  requestAll<Value, Response>(
    name: ThreadMessage<Value, Response>,
    value: NoInfer<Value>,
    timeoutMs?: number,
  ): Promise<Response[]> {
    return Promise.all(this.mqtt.map(thread => this.request(thread, name, value, timeoutMs)));
  }

  /** Like `requestAll`, but a thread that gives no response has undefined in its place. */
  requestEach<Value, Response>(
    name: ThreadMessage<Value, Response>,
    value: NoInfer<Value>,
    timeoutMs?: number,
  ): Promise<(Response | undefined)[]> {
    return Promise.all(
      this.mqtt.map(thread => this.request(thread, name, value, timeoutMs).catch(() => undefined)),
    );
  }

  /**
   * Like `request`, for questions that come by the thousand. Those of one turn travel in one message, because that costs more
   * than a cheap answer. Each has its own response and time-out, and all questions keep their order.
   */
  requestWithOthers<Value, Response>(
    thread: WorkerThread,
    name: ThreadMessage<Value, Response>,
    value: NoInfer<Value>,
    timeoutMs?: number,
  ): Promise<Response> {
    return this.ask(thread, timeoutMs, id => {
      if (!this.gathered.has(thread)) {
        this.gathered.set(thread, []);
        setImmediate(() => this.sendGathered(thread));
      }
      this.gathered.get(thread)!.push({ kind: 'message', name, value, id });
    });
  }

  private sendGathered(thread: WorkerThread): void {
    const questions = this.gathered.get(thread);
    if (this.gathered.delete(thread)) this.send(thread, QUESTIONS, questions!);
  }

  private ask<Response>(
    thread: WorkerThread,
    timeoutMs: number | undefined,
    send: (id: number) => void,
  ): Promise<Response> {
    const waiting = this.waiting.get(thread);
    if (waiting === undefined || waiting.size >= WAITING_MAX)
      return Promise.reject(new Error(`thread ${thread.name} is down or overloaded`));
    const id = ++this.lastId;
    const late = () =>
      settle(waiting, id, { error: { message: `thread ${thread.name} did not answer in time` } });
    const timer = timeoutMs === undefined ? undefined : setTimeout(late, timeoutMs).unref();
    return new Promise((resolve, reject) => {
      waiting.set(id, {
        settle({ value, error }) {
          clearTimeout(timer);
          if (error === undefined) resolve(value as Response);
          else reject(error.code ? new ShoalError(error.code, error.message) : new Error(error.message));
        },
      });
      send(id);
    });
  }

  /** Sets the listener for a message from any worker. */
  onReport<Value>(name: ThreadMessage<Value>, listen: (value: Value, thread: WorkerThread) => void): void {
    this.listeners.set(name, listen);
  }

  /** Adds a listener for each end of a thread other than an orderly stop. */
  onDeath(listen: (thread: WorkerThread) => void): void {
    this.deathListeners.push(listen);
  }

  // -- For the node ------------------------------------------------------------------------------------------

  /** Starts or restarts a thread, and resolves when it is ready. Its input gains `state`. */
  start(thread: WorkerThread, input: object): Promise<void> {
    const state = thread.role === 'mqtt' ? this.state : envelopesOf(this.publishedToStores);
    const started = thread.start(thread.role === 'match' ? input : { ...input, state });
    const waiting: Waiting = new Map();
    const onEnd = (cause: unknown) => {
      if (this.waiting.get(thread) === waiting)
        for (const map of [this.waiting, this.gathered]) map.delete(thread);
      const reason = cause instanceof Error ? `: ${cause.message}` : '';
      const error = { message: `thread ${thread.name} ended before it answered${reason}` };
      for (const id of waiting.keys()) settle(waiting, id, { error });
    };
    this.waiting.set(thread, waiting);
    thread.ended.then(onEnd, onEnd);
    const onDeath = () => {
      for (const listen of this.deathListeners) listen(thread);
    };
    thread.ended.then(end => end.kind === 'failed' && onDeath(), onDeath);
    return started;
  }

  receive(thread: WorkerThread, envelope: Envelope | ResponseEnvelope): void {
    if (envelope.kind === 'answer') settle(this.waiting.get(thread), envelope.id, envelope);
    else this.listeners.get(envelope.name)?.(envelope.value as never, thread);
  }
}

function envelopesOf(published: ReadonlyMap<string, () => unknown>): Envelope[] {
  return Array.from(published, ([name, whole]) => ({ kind: 'message', name, value: whole() }));
}

function settle(
  waiting: Waiting | undefined,
  id: number,
  response: Omit<ResponseEnvelope, 'kind' | 'id'>,
): void {
  const entry = waiting?.get(id);
  if (entry === undefined) return;
  waiting!.delete(id);
  entry.settle?.(response);
  // V8 keeps a map's former tables until a major collection, and they must not keep the response alive.
  entry.settle = undefined;
}
