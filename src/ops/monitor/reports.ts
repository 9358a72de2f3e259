/** The reports of the monitoring routes. They are plain data, and times are milliseconds since 1970. */

/** The figures of one node, or their sums. Rates are per second, over the last few seconds. */
export interface Figures {
  readonly connections: number;
  readonly subscriptions: number;
  readonly messagesReceivedRate: number;
  readonly messagesSentRate: number;
  /** A message without any subscriber does not count as dropped here. */
  readonly messagesDroppedRate: number;
  readonly bytesReceivedRate: number;
  readonly bytesSentRate: number;
}

/** The response of `GET /api/v1/stats`. */
export interface StatsReport {
  readonly atMs: number;
  readonly total: Figures & {
    /** Stored things are counted once, however many replicas they have. */
    readonly offlineSessions: number;
    readonly queuedMessages: number;
    readonly retainedMessages: number;
    /** The dropped messages since the nodes started, by reason. Reasons without any are left out. */
    readonly dropped: Readonly<Record<string, number>>;
  };
  readonly nodes: readonly NodeFigures[];
  /** The names of the nodes that did not answer. */
  readonly missing: readonly string[];
}

export interface NodeFigures extends Figures {
  readonly name: string;
  readonly isSelf: boolean;
  readonly version: string;
  readonly uptimeMs: number;
  /** The share of time for which the busiest thread works, from 0 to 1. */
  readonly utilization: number;
  readonly residentBytes: number;
  /** `path` is that of a WebSocket listener. */
  readonly listeners: readonly {
    readonly name: string;
    readonly kind: string;
    readonly port: number;
    readonly path?: string | undefined;
  }[];
}

/** The response of `GET /api/v1/history?seconds=`, for up to a day. A value is null where no node has a sample. */
export interface HistoryReport {
  readonly atMs: readonly number[];
  readonly series: { readonly [Name in keyof Figures]: readonly (number | null)[] };
  readonly missing: readonly string[];
}

/** The response of `GET /api/v1/alarms`. */
export interface AlarmsReport {
  readonly items: readonly Alarm[];
  readonly missing: readonly string[];
}

export interface Alarm {
  readonly name: 'disk' | 'memory' | 'quorum' | 'full-queues' | 'certificate';
  readonly node: string;
  readonly sinceMs: number;
  /** A sentence that says what is wrong, and one that says what to do. */
  readonly what: string;
  readonly remedy: string;
}
