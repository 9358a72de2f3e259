/** The names and reports that bridges share with the mqtt threads, the main thread and the API. */

/** The local session of a bridge has this prefix before the bridge's name as its client id. No client may use it. */
export const BRIDGE_ID_PREFIX = '$bridge/';

/** The session with this prefix before a sink's name stores the sink's Sparkplug births. */
export const BIRTHS_ID_PREFIX = `${BRIDGE_ID_PREFIX}births/`;

/** An MQTT 5 bridge names this user property in CONNECT. It has the meaning of the bridge flag of MQTT 3.1.1. */
export const BRIDGE_PROPERTY = 'shoalmq-bridge';

/**
 * `starting` waits for the local session, and `connecting` for the first response of the target. `disconnected`
 * tries again after a failure. `unassigned` means that no node runs the bridge. A `paused` bridge only collects.
 */
export const BRIDGE_STATES = [
  'connected',
  'paused',
  'starting',
  'connecting',
  'disconnected',
  'unassigned',
] as const;
export type BridgeState = (typeof BRIDGE_STATES)[number];

export const BRIDGE_DROPS = [
  'offline',
  'congested',
  'too_large',
  'unmapped',
  'refused',
  'expired',
  'malformed',
  'poison',
  'superseded',
  'dead_letter',
] as const;
export type BridgeDrop = (typeof BRIDGE_DROPS)[number];

/** The messages of one direction, since the bridge started on its present node. */
export interface FlowCounts {
  /** The messages that the receiving broker has acknowledged, and those that were sent at QoS 0. */
  forwarded: number;
  readonly dropped: Record<BridgeDrop, number>;
}

export interface BridgeStatus {
  readonly name: string;
  readonly tenant: string;
  /** The URL in use, as `shownUrl` returns it. */
  readonly url: string;
  /** The client id at the other broker. A sink has none. */
  readonly clientId?: string | undefined;
  readonly state: BridgeState;
  readonly sinceMs: number;
  /** `connects`, `in` and `out` count from this time. A change of the settings, a pause or a move starts the bridge anew. */
  readonly startedAtMs?: number | undefined;
  /** The reason why the bridge is not connected, or why a topic does not work although it is. */
  readonly problem?: string | undefined;
  /** The remedy for the problem, if the bridge knows one. */
  readonly remedy?: string | undefined;
  readonly connects: number;
  /** False if every mqtt thread runs the bridge for its own messages, without a stored queue. */
  readonly durable?: boolean | undefined;
  /** The outgoing queue, with the messages in flight. It is absent if the store does not answer. */
  readonly backlog?: Backlog | undefined;
  /** The part of a durable sink's backlog that is only in memory. */
  readonly unstored?: Omit<Backlog, 'dropped'> | undefined;
  /** The age of the oldest message that a sink has in memory. */
  readonly oldestAgeMs?: number | undefined;
  /** A durable sink has collected every matching message since this time. */
  readonly subscribedAtMs?: number | undefined;
  /** The age of a sink's oldest message, while rejected records make it fall behind. */
  readonly rejectionLagMs?: number | undefined;
  readonly stuck?: Stuck | undefined;
  /** The edge nodes whose data a sink writes without names or types, and the first of them by name. */
  readonly missingBirths?: { readonly count: number; readonly edgeNodes: readonly string[] } | undefined;
  /** The version of MQTT. A sink has none. */
  readonly version?: string | undefined;
  readonly topics?:
    | readonly {
        readonly filter: string;
        readonly direction: string;
        readonly qos: number;
        readonly localPrefix?: string | undefined;
        readonly remotePrefix?: string | undefined;
      }[]
    | undefined;
  readonly in: FlowCounts;
  readonly out: FlowCounts;
}

/** The oldest message that keeps failing although its target has not called it bad. Its topic waits behind it. */
export interface Stuck {
  readonly topic: string;
  readonly reason: string;
}

/** The outcome of an operator's request to skip a message. After `interrupted`, the dead letter may exist or not. */
export interface Skipped {
  readonly topic: string;
  readonly result: 'kept' | 'no-room' | 'interrupted';
}

/** One item of `GET /api/v1/bridges`. */
export interface BridgeRow extends BridgeStatus {
  /** The node that runs the bridge. If all nodes do, it is one that has a problem. */
  readonly node?: string | undefined;
  /** The time at which the bridge last lost a message, if it has done so on its present node. */
  readonly lastLossMs?: number | undefined;
}

export interface Backlog {
  readonly messages: number;
  readonly bytes: number;
  /** The messages that the queue has lost because it was full. */
  readonly dropped: number;
}

/** The session of a bridge that no node has any more. */
export interface Leftover {
  readonly tenant: string;
  readonly name: string;
  readonly backlog: Backlog;
}

export interface BridgesReport {
  readonly items: readonly BridgeRow[];
  /** Absent if there are none, or if a node is missing, which may have their bridges. */
  readonly leftovers?: readonly Leftover[] | undefined;
  /** The names of the nodes that did not answer. */
  readonly missing: readonly string[];
}

/** A target has this long to answer a test. */
export const TEST_MS_MAX = 8_000;

/** The response of one URL to a test of a bridge's settings. */
export interface TestResult {
  readonly url: string;
  readonly isOk: boolean;
  readonly response: string;
  readonly remedy?: string | undefined;
}

export function noFlowCounts(): FlowCounts {
  const dropped = Object.fromEntries(BRIDGE_DROPS.map(reason => [reason, 0]));
  return { forwarded: 0, dropped: dropped as FlowCounts['dropped'] };
}

export function droppedOf({ dropped }: FlowCounts): number {
  return Object.values(dropped).reduce((sum, count) => sum + count, 0);
}

/**
 * Returns the URL of a bridge without the parts that may hold a secret: the password, the query, and the path of HTTP and
 * WebSockets. The other paths name a database or a Kafka topic.
 */
export function shownUrl(url: string): string {
  const cut = url.replace(/^((?:http|ws)s?:\/\/[^/?]*).*|\?.*/s, '$1');
  return cut.replace(/(?<=\/\/[^:/@]*):[^/]*@/s, '@');
}

/** The problem of a bridge begins with these words while it has no connection to its own broker. */
export const NO_LOCAL_SESSION = 'the local session has no connection';

/** Returns whether a running bridge has subscribed at its own broker, so that it keeps the messages from now on. */
export function isCollecting({ state, problem }: BridgeStatus): boolean {
  return state !== 'starting' && !problem?.startsWith(NO_LOCAL_SESSION);
}
