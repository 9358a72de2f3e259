import { z } from 'zod';
import type { HostId } from '../../../cluster/underlay/message.js';
import type { ClusterClock } from '../../../common/base/env.js';
import type {
  NodeEvent,
  ThreadEvent,
  ThreadTrace,
  TraceBatch,
  TraceFilter,
  Traces,
} from '../../../common/contract/trace.js';
import { objectOf } from '../../control/nodes.js';
import { batchesOf } from '../batches.js';
import { TraceStream } from './trace-stream.js';

/** The messages between the hubs of two nodes. The asked node sends `start` and `stop`, and gets the others. */
export const traceMessage = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('start'),
    id: z.string(),
    filter: objectOf<TraceFilter>(),
    durationMs: z.number(),
  }),
  z.object({ kind: z.enum(['stop', 'started', 'refused']), id: z.string() }),
  z.object({ kind: z.literal('events'), id: z.string(), events: z.array(objectOf<ThreadEvent>()) }),
]);
export type TraceMessage = z.infer<typeof traceMessage>;

export interface TraceHubOptions {
  readonly clock: ClusterClock;
  readonly self: { readonly id: HostId; readonly name: string };
  /** Returns the nodes of the cluster, including this one. */
  readonly hosts: () => readonly { readonly id: HostId; readonly name: string }[];
  /** Sends a message to another node, reliably and in order. Returns false if that is impossible now. */
  readonly send: (host: HostId, message: TraceMessage) => boolean;
  /** Returns false if the denials for all tenants hide a topic from a trace. */
  readonly mayRead: (filter: TraceFilter, topic: string) => boolean;
  readonly threadCount: () => number;
  /** Replaces the traces of all mqtt threads of this node. */
  readonly setThreadTraces: (traces: readonly ThreadTrace[]) => void;
}

/** The most traces that callers can open at one node, and the part of them for keys that are bound to tenants. */
const OPEN_MAX = 16;
const OPEN_BOUND_MAX = 12;
const OPEN_PER_TENANT_MAX = 4;
/** The most traces that a node's threads run, whichever nodes were asked. */
const RUNNING_MAX = 32;
/** The threads of a node share this rate of each trace, but each gets at least the minimum. */
const NODE_EVENTS_PER_SECOND = 1_000;
const THREAD_EVENTS_PER_SECOND_MIN = 100;
/** An event has less than 30 kB of JSON besides a whole payload, so 32 of them fit into an overlay message. */
const EVENT_BYTES_MAX = 30_000;
const MESSAGE_BYTES_MAX = 32 * EVENT_BYTES_MAX;
const START_MS_MAX = 2_000;

/** A trace whose caller is connected to this node. */
interface OpenTrace {
  readonly filter: TraceFilter;
  readonly stream: TraceStream;
  readonly admit: (event: NodeEvent) => boolean;
  readonly beganMs: number;
  readonly endMs: number;
  /** The nodes that were sent `start`, with their names. */
  readonly asked: Map<HostId, string>;
  /** The nodes that have confirmed the start. */
  readonly started: Set<HostId>;
  isAnnounced: boolean;
}

/** A trace that this node's threads run for the node `origin`. */
interface RunningTrace {
  readonly origin: HostId;
  readonly trace: ThreadTrace;
  readonly endMs: number;
  unconfirmedThreads: number;
  /** The events that a congested link did not take, since the last notice of that. */
  lost: number;
}

/**
 * Runs traces on the main thread, in two roles: it collects the events of all nodes for the callers of this node, and
 * it runs the traces of all nodes on this node's threads. Each node ends a trace by its own clock too, so no trace
 * outlasts its time if `stop` is lost.
 */
export class TraceHub implements Traces {
  private readonly options: TraceHubOptions;
  private readonly opened = new Map<string, OpenTrace>();
  private readonly running = new Map<string, RunningTrace>();
  private lastNumber = 0;

  constructor(options: TraceHubOptions) {
    this.options = options;
  }

  /** The traces that an mqtt thread of this node has to run. */
  get threadTraces(): ThreadTrace[] {
    return [...this.running.values()].map(({ trace }) => trace);
  }

  open(
    filter: TraceFilter,
    seconds: number,
    signal: AbortSignal,
    admit: OpenTrace['admit'] = () => true,
  ): AsyncIterable<NodeEvent> | string {
    const refusal = this.refusalOf(filter);
    if (refusal !== undefined) return refusal;
    const { clock, self, mayRead } = this.options;
    const id = `${self.id}-${++this.lastNumber}`;
    const stream = new TraceStream(detail => ({ ...this.notice(detail), node: self.name }));
    const beganMs = clock.monotonicMs();
    const endMs = beganMs + seconds * 1_000;
    const trace = {
      filter,
      stream,
      // The filter of a SUBSCRIBE is the client's own text, and reveals no message.
      admit: (event: NodeEvent) =>
        (event.topic === undefined || event.packet === 'SUBSCRIBE' || mayRead(filter, event.topic)) &&
        admit(event),
      beganMs,
      endMs,
      asked: new Map(),
      started: new Set<HostId>(),
      isAnnounced: false,
    };
    this.opened.set(id, trace);
    this.requestFromHosts(id, trace);
    if (signal.aborted) this.close(id);
    else signal.addEventListener('abort', () => this.close(id));
    return stream;
  }

  private refusalOf({ tenant, seesAllTenants }: TraceFilter): string | undefined {
    const bound = [...this.opened.values()].filter(({ filter }) => !filter.seesAllTenants);
    const own = bound.filter(({ filter }) => filter.tenant === tenant);
    if (!seesAllTenants && own.length >= OPEN_PER_TENANT_MAX)
      return `a tenant can run ${OPEN_PER_TENANT_MAX} traces at once: end one of them`;
    const isFull = this.opened.size >= OPEN_MAX || (!seesAllTenants && bound.length >= OPEN_BOUND_MAX);
    return isFull ? 'this node serves as many traces as it may: wait until one ends' : undefined;
  }

  /** Sends `start` to the nodes that lack it, and reports those that have left. */
  private requestFromHosts(id: string, trace: OpenTrace): void {
    const { filter, asked, started, stream } = trace;
    const hosts = this.options.hosts();
    for (const [host, name] of asked) {
      if (hosts.some(one => one.id === host)) continue;
      asked.delete(host);
      started.delete(host);
      stream.notice(`node ${name} has left the cluster, and the trace with it`);
    }
    const durationMs = trace.endMs - this.options.clock.monotonicMs();
    for (const { id: host, name } of hosts) {
      if (asked.has(host)) continue;
      asked.set(host, name);
      if (!this.send(host, { kind: 'start', id, filter, durationMs })) asked.delete(host);
    }
  }

  /** Says where the trace runs, as soon as all nodes have confirmed it or the time for that is over. */
  private announce(trace: OpenTrace): void {
    const { clock, hosts } = this.options;
    if (trace.isAnnounced) return;
    const namesOf = (hasStarted: boolean) =>
      hosts()
        .filter(({ id }) => trace.started.has(id) === hasStarted)
        .map(({ name }) => name)
        .sort();
    const [started, missing] = [namesOf(true), namesOf(false)];
    if (missing.length > 0 && clock.monotonicMs() - trace.beganMs < START_MS_MAX) return;
    trace.isAnnounced = true;
    if (started.length > 0) trace.stream.notice(`the trace runs on ${started.join(', ')}`);
    for (const name of missing)
      trace.stream.notice(`node ${name} does not take part: it did not answer, or runs an older release`);
  }

  private close(id: string): void {
    const trace = this.opened.get(id);
    if (trace === undefined) return;
    this.opened.delete(id);
    for (const host of trace.asked.keys()) this.send(host, { kind: 'stop', id });
    trace.stream.end('the trace has ended');
  }

  /** Checks the deadlines and the membership. Call it a few times a second. */
  tick(): void {
    const { clock, hosts } = this.options;
    const nowMs = clock.monotonicMs();
    for (const [id, trace] of this.opened) {
      this.requestFromHosts(id, trace);
      this.announce(trace);
      if (nowMs >= trace.endMs) this.close(id);
    }
    for (const [id, { origin, endMs }] of this.running)
      if (nowMs >= endMs || !hosts().some(host => host.id === origin)) this.stop(id);
  }

  onMessage(from: HostId, message: TraceMessage): void {
    if (message.kind === 'start') return this.start(from, message);
    if (message.kind === 'stop') return this.stop(message.id);
    const trace = this.opened.get(message.id);
    const node = trace?.asked.get(from);
    if (trace === undefined || node === undefined) return;
    if (message.kind === 'events') {
      for (const event of message.events.map(one => ({ ...one, node })))
        if (trace.admit(event)) trace.stream.push(event);
    } else if (message.kind === 'refused')
      trace.stream.notice(`node ${node} runs too many traces for a further one`);
    else if (message.kind === 'started') {
      trace.started.add(from);
      if (trace.isAnnounced) trace.stream.notice(`the trace runs on ${node} too`);
      this.announce(trace);
    }
  }

  // -- The traces of this node's threads ---------------------------------------------------------------------

  private start(origin: HostId, { id, filter, durationMs }: Extract<TraceMessage, { kind: 'start' }>): void {
    const { clock, setThreadTraces } = this.options;
    const threadCount = this.options.threadCount();
    if (threadCount === 0 || this.running.has(id)) return void this.send(origin, { kind: 'started', id });
    if (this.running.size >= RUNNING_MAX) return void this.send(origin, { kind: 'refused', id });
    const eventsPerSecondMax = Math.max(THREAD_EVENTS_PER_SECOND_MIN, NODE_EVENTS_PER_SECOND / threadCount);
    const trace = { ...filter, id, eventsPerSecondMax };
    const endMs = clock.monotonicMs() + durationMs;
    this.running.set(id, { origin, trace, endMs, unconfirmedThreads: threadCount, lost: 0 });
    setThreadTraces(this.threadTraces);
  }

  private stop(id: string): void {
    if (this.running.delete(id)) this.options.setThreadTraces(this.threadTraces);
  }

  onBatch({ id, events }: TraceBatch): void {
    const trace = this.running.get(id);
    if (trace === undefined) return;
    const { origin } = trace;
    if (events.length === 0 && --trace.unconfirmedThreads === 0) this.send(origin, { kind: 'started', id });
    for (const part of batchesOf(events, bytesOf, MESSAGE_BYTES_MAX)) {
      const notices = trace.lost === 0 ? [] : this.lossNotices(trace);
      const isSent = this.send(origin, { kind: 'events', id, events: [...notices, ...part] });
      trace.lost = isSent ? 0 : trace.lost + part.length;
    }
  }

  private lossNotices({ trace, lost }: RunningTrace): ThreadEvent[] {
    const notice = this.notice(`${lost} events were lost on a congested link`);
    return trace.isSparkplug ? [notice, { ...notice, birth: { publishedAtMs: notice.atMs } }] : [notice];
  }

  private notice(detail: string): ThreadEvent {
    return { atMs: this.options.clock.clusterMs(), kind: 'notice', detail };
  }

  private send(host: HostId, message: TraceMessage): boolean {
    if (host !== this.options.self.id) return this.options.send(host, message);
    this.onMessage(host, message);
    return true;
  }
}

function bytesOf({ whole, birth }: ThreadEvent): number {
  return EVENT_BYTES_MAX + ((whole ?? birth)?.base64?.length ?? 0);
}
