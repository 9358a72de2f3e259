import type { Data } from '../base/data.js';
import type { sparkplugViewSchema, traceEventSchema } from './trace-event.js';

export const TRACE_SECONDS_DEFAULT = 600;
export const TRACE_SECONDS_MAX = 3_600;
/** Longer texts are cut off, which bounds the size of an event. */
export const TEXT_LENGTH_MAX = 1_024;
/** The `detail` of the event with which a will enters the broker. */
export const WILL_DETAIL = 'a will';

/** Selects the events of a trace. An event has to meet all conditions that are defined. */
export interface TraceFilter {
  readonly tenant: string | undefined;
  /**
   * True if the caller is bound to no tenant. Only such a caller sees connections before their authentication, because
   * their tenant is unknown until then.
   */
  readonly seesAllTenants: boolean;
  readonly clientId?: string | undefined;
  /** A topic filter. */
  readonly topic?: string | undefined;
  /** An IP address, or a range in CIDR notation. */
  readonly address?: string | undefined;
  /** `published` selects only the messages that enter the broker. */
  readonly packets: 'all' | 'published';
  /** True if the threads are to report `whole` and `birth`. */
  readonly isSparkplug?: boolean;
  /** True if the threads are to keep the payloads that their events cut off, and to report `payloadId`. */
  readonly keepsPayloads?: boolean;
}

export type TraceEvent = Data<typeof traceEventSchema>;
export type SparkplugView = Data<typeof sparkplugViewSchema>;

export interface WholePayload {
  /** Undefined if the payload is too large, or exceeds the rate of the trace. */
  readonly base64?: string | undefined;
  readonly publishedAtMs: number;
}

/** A trace as an mqtt thread runs it. */
export interface ThreadTrace extends TraceFilter {
  /** The id is unique in the cluster. */
  readonly id: string;
  readonly eventsPerSecondMax: number;
}

/** An event as a thread reports it. The asked node adds the name of the node. */
export interface ThreadEvent extends Omit<TraceEvent, 'node'> {
  /** The payload of a Sparkplug message. */
  readonly whole?: WholePayload | undefined;
  /** Marks an event that only the decoder gets. Without `base64` it says that any births may have been lost. */
  readonly birth?: WholePayload | undefined;
}

export type NodeEvent = ThreadEvent & Pick<TraceEvent, 'node'>;

/** A thread confirms the start of a trace with one batch without events. */
export interface TraceBatch {
  readonly id: string;
  readonly events: readonly ThreadEvent[];
}

export interface Traces {
  /**
   * Begins a trace on all nodes. It ends after `seconds`, or when `signal` is aborted.
   *
   * @param admit sees each event of a thread when it arrives, and returns whether the caller gets it.
   * @returns the events, or the reason why no further trace can begin now.
   */
  open(
    filter: TraceFilter,
    seconds: number,
    signal: AbortSignal,
    admit?: (event: NodeEvent) => boolean,
  ): AsyncIterable<NodeEvent> | string;
}
