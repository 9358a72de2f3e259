export const TRACE_SECONDS_DEFAULT = 600;
export const TRACE_SECONDS_MAX = 3_600;

/** Selects the events of a trace. An event has to meet all conditions that are defined. */
export interface TraceFilter {
  readonly tenant: string | undefined;
  /**
   * True if the caller is bound to no tenant. Only such a caller sees connections before their authentication, because
   * their tenant is unknown until then.
   */
  readonly seesAllTenants: boolean;
  readonly clientId: string | undefined;
  /** A topic filter. */
  readonly topic: string | undefined;
  /** An IP address, or a range in CIDR notation. */
  readonly address: string | undefined;
  /** `published` selects only the messages that enter the broker. */
  readonly packets: 'all' | 'published';
}

/** One line of `GET /api/v1/trace?clientId=&topic=&address=&seconds=`. */
export interface TraceEvent {
  readonly atMs: number;
  readonly node: string;
  /**
   * `in` and `out` are packets as the broker sees them. A `notice` is about the trace itself: events that the rate limit
   * skipped, a node that does not take part, or the end.
   */
  readonly kind: 'in' | 'out' | 'denied' | 'dropped' | 'closed' | 'notice';
  readonly tenant?: string | undefined;
  readonly clientId?: string | undefined;
  readonly address?: string | undefined;
  /** The name of the packet, such as PUBLISH. */
  readonly packet?: string | undefined;
  readonly topic?: string | undefined;
  readonly qos?: number | undefined;
  readonly retain?: boolean | undefined;
  /** The length of the whole payload, of which `payloadBase64` is the beginning. */
  readonly payloadBytes?: number | undefined;
  readonly payloadBase64?: string | undefined;
  /** The name of the reason why a message is denied or dropped, as in events and metrics. */
  readonly reason?: string | undefined;
  /** The packet's other fields, or the reason, in words. */
  readonly detail: string;
}

/** A trace as an mqtt thread runs it. */
export interface ThreadTrace extends TraceFilter {
  /** The id is unique in the cluster. */
  readonly id: string;
  readonly eventsPerSecondMax: number;
}

/** An event as a thread reports it. The asked node adds the name of the node. */
export type ThreadEvent = Omit<TraceEvent, 'node'>;

/** A thread confirms the start of a trace with one batch without events. */
export interface TraceBatch {
  readonly id: string;
  readonly events: readonly ThreadEvent[];
}

export interface Traces {
  /**
   * Begins a trace on all nodes. It ends after `seconds`, or when `signal` is aborted.
   *
   * @returns the events, or the reason why no further trace can begin now.
   */
  open(filter: TraceFilter, seconds: number, signal: AbortSignal): AsyncIterable<TraceEvent> | string;
}
