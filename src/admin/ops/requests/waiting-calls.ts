import { z } from 'zod';
import type { FeatureContext } from '../../control/control.js';
import { type NodeRequest, nodeRequest, objectOf } from '../../control/nodes.js';
import { type Reservation, Reservations } from './reservations.js';
import {
  CANCEL_REQUEST,
  DEVICE_REQUEST,
  type DeviceRequest,
  MAY_HAVE_ARRIVED,
  NOT_SENT,
  type RequestOutcome,
  timedOut,
} from './thread-messages.js';

interface Load {
  calls: number;
  /** The size of the requests as JSON. */
  bytes: number;
}

const MIB = 1024 * 1024;
export const TENANT_LOAD_MAX: Readonly<Load> = { calls: 500, bytes: 16 * MIB };
/** The calls leave half of a thread's questions (control/threads.ts) to the other features. */
export const NODE_LOAD_MAX: Readonly<Load> = { calls: 2_000, bytes: 64 * MIB };

/** The mqtt thread ends each call at its time-out. If that thread or its node is stalled, the call ends this much later. */
const GRACE_MS = 500;

/** A call waits this long for the objection of another node, but at most for this share of its time-out. */
const OBJECTION_MS_MAX = 3_000;
const OBJECTION_SHARE = 1 / 4;

const TAKEN: RequestOutcome = {
  kind: 'conflict',
  message: `another call waits on this response topic, and could get the same response, so ${NOT_SENT}; use another topic, or a correlation field with a unique value`,
};

/** Bounds the calls that wait on this node, and passes each to an mqtt thread. */
export class WaitingCalls {
  /** The number of this node's callers that have got each outcome. */
  readonly outcomes = new Map<RequestOutcome['kind'], number>();
  private readonly context: FeatureContext;
  private readonly total: Load = { calls: 0, bytes: 0 };
  private readonly byTenant = new Map<string, Load>();
  /** Each function ends one waiting call. */
  private readonly endings = new Set<(outcome: RequestOutcome) => void>();
  /** Reaches a node with the mqtt module, if this one lacks it. */
  private readonly remote: NodeRequest<DeviceRequest, RequestOutcome>;
  private readonly reservations: Reservations;
  private isStopping = false;

  constructor(context: FeatureContext) {
    const { rpc, services } = context.config;
    const ask = nodeRequest({
      request: objectOf<DeviceRequest>(),
      response: objectOf<RequestOutcome>(),
      handle: request => this.withinBounds(request, undefined),
      isOnce: true,
    });
    const reserve = nodeRequest({
      request: objectOf<Reservation>(),
      response: z.object({ objects: z.boolean() }),
      handle: foreign => ({ objects: this.reservations.objectsTo(foreign) }),
    });
    const options = { groups: rpc.groups, isResponding: services.mqtt.enabled };
    this.context = context;
    const requests = context.nodes.serve('requests', { ask, reserve }, options);
    this.remote = requests.ask;
    this.reservations = new Reservations(async (wanted, deadlineMs) => {
      const { responses } = await requests.reserve.requestAll(wanted, {
        among: ({ id }) => id !== context.nodes.self.id,
        deadlineMs,
      });
      return responses.some(({ value }) => value.objects);
    });
  }

  get count(): number {
    return this.total.calls;
  }

  /** `signal` is aborted when the caller leaves. */
  async ask(request: DeviceRequest, signal: AbortSignal): Promise<RequestOutcome> {
    const outcome = await this.withinBounds(request, signal);
    this.outcomes.set(outcome.kind, (this.outcomes.get(outcome.kind) ?? 0) + 1);
    return outcome;
  }

  /** Answers the callers while the port is still open. */
  stop(): void {
    this.isStopping = true;
    for (const end of this.endings) end(unavailable(`the node is stopping; ${MAY_HAVE_ARRIVED}`));
  }

  private async withinBounds(
    request: DeviceRequest,
    signal: AbortSignal | undefined,
  ): Promise<RequestOutcome> {
    if (signal?.aborted) return { kind: 'cancelled', message: NOT_SENT };
    if (this.isStopping) return unavailable(`the node is stopping, so ${NOT_SENT}`);
    const bytes = Buffer.byteLength(JSON.stringify(request));
    const own = this.byTenant.get(request.tenant) ?? { calls: 0, bytes: 0 };
    const excess =
      excessOf('this tenant', own, TENANT_LOAD_MAX, bytes) ??
      excessOf('all tenants', this.total, NODE_LOAD_MAX, bytes);
    if (excess !== undefined) return { kind: 'too-many', message: `${excess}, so ${NOT_SENT}` };
    const add = (sign: number) => {
      for (const load of [own, this.total]) {
        load.calls += sign;
        load.bytes += sign * bytes;
      }
      if (own.calls === 0) this.byTenant.delete(request.tenant);
      else this.byTenant.set(request.tenant, own);
    };
    let end!: (outcome: RequestOutcome) => void;
    const stopped = new Promise<RequestOutcome>(resolve => this.endings.add((end = resolve)));
    add(1);
    try {
      return await Promise.race([stopped, this.pass(request, signal)]);
    } finally {
      add(-1);
      this.endings.delete(end);
    }
  }

  /** A call that was passed to another node cannot be cancelled, and keeps its place until it ends there. */
  private async pass(request: DeviceRequest, signal: AbortSignal | undefined): Promise<RequestOutcome> {
    const { threads } = this.context;
    const { tenant, responseTopic, match, correlationDataBase64: id } = request;
    const timeoutMs = request.timeoutSeconds * 1_000;
    const endMs = performance.now() + timeoutMs;
    const [thread] = threads.mqtt;
    if (thread === undefined) return this.forward(request, timeoutMs + GRACE_MS);
    const reservation = { id, tenant, responseTopic, match };
    const cancel = () => threads.send(thread, CANCEL_REQUEST, id);
    signal?.addEventListener('abort', cancel);
    try {
      const objectionMs = Math.min(OBJECTION_MS_MAX, OBJECTION_SHARE * timeoutMs);
      if (!(await this.reservations.reserve(reservation, objectionMs))) return TAKEN;
      if (signal?.aborted || this.isStopping) return { kind: 'cancelled', message: NOT_SENT };
      const leftMs = Math.max(0, endMs - performance.now());
      const outcome = await threads.request(thread, DEVICE_REQUEST, { request, leftMs }, leftMs + GRACE_MS);
      return this.context.time.dates.within(outcome);
    } catch (error) {
      // A stalled thread must not publish the request when it resumes.
      cancel();
      if (performance.now() >= endMs) return timedOut(request);
      return unavailable(`${(error as Error).message}; ${MAY_HAVE_ARRIVED}`);
    } finally {
      this.reservations.release(reservation);
      signal?.removeEventListener('abort', cancel);
    }
  }

  private async forward(request: DeviceRequest, deadlineMs: number): Promise<RequestOutcome> {
    const result = await this.remote.requestAny(request, { tenant: request.tenant, deadlineMs });
    if (result.kind === 'deadline') return timedOut(request);
    if (result.kind !== 'ok')
      return unavailable(`no node with the mqtt module has answered (${result.detail}); ${MAY_HAVE_ARRIVED}`);
    return result.value;
  }
}

function excessOf(owner: string, load: Load, max: Load, bytes: number): string | undefined {
  if (load.calls >= max.calls) return `${max.calls} requests of ${owner} are waiting on this node`;
  if (load.bytes + bytes <= max.bytes) return undefined;
  return `the waiting requests of ${owner} would exceed ${max.bytes / MIB} MiB on this node`;
}

function unavailable(message: string): RequestOutcome {
  return { kind: 'unavailable', message };
}
