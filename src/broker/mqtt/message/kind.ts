/** The rules that depend on why a message is published. */
export interface Kind {
  /**
   * True if no client resends the message, and its connection has ended. The store accepts it even if another connection
   * has the session by then, and its failure closes no connection.
   */
  readonly isWill: boolean;
  /**
   * True if a store or a move publishes the message again until it is confirmed. It has a deduplication id, so a failure is
   * reported to that source instead of being retried here.
   */
  readonly isRepeatedBySource: boolean;
  /** True if the message is retained before it is dispatched (publish/retain-step.ts), and not during its dispatch. */
  readonly isRetainedFirst: boolean;
  /** True if the message may have to wait for a full sink or queue (dispatch/queue-gates.ts). */
  readonly waitsAtGates: boolean;
  /** True if the message counts against `quotas.queuedBytesMax` already. */
  readonly isExemptFromQuota: boolean;
  /** True if the message has waited in its shared group. It seeks an idle member, and outlasts the loss of a link. */
  readonly isBacklog: boolean;
}

/** Returns the rules of a client's message, with the given differences. */
function kind(differences: Partial<Kind>): Kind {
  return {
    isWill: false,
    isRepeatedBySource: false,
    isRetainedFirst: false,
    waitsAtGates: true,
    isExemptFromQuota: false,
    isBacklog: false,
    ...differences,
  };
}

export const KIND = {
  /** A message of a client, of the API or of the broker, or a copy that another thread or node has sent. */
  CLIENT: kind({}),
  /** A will that no store keeps. */
  WILL: kind({ isWill: true, waitsAtGates: false }),
  /** The will of a persistent session. */
  STORED_WILL: kind({ isWill: true, waitsAtGates: false, isRepeatedBySource: true, isRetainedFirst: true }),
  /** A delayed message whose time has come. */
  DUE: kind({ isRepeatedBySource: true, isRetainedFirst: true }),
  /** A message that a member has left to its shared group. */
  RETURNED: kind({ isRepeatedBySource: true, isExemptFromQuota: true, isBacklog: true }),
} as const;

/** Where a message goes. A client's message may have any target, and the comments name the other kinds. */
export const TARGET = {
  /** All receivers of the topic, and the retained store if the message has RETAIN. Also for wills and due messages. */
  SUBSCRIBERS: 0,
  /** One member of the shared group in `Publication.group`. Also for returned messages. */
  GROUP: 1,
  /** Nobody. The outcome says whether that group has a member that would take a message. */
  PROBE: 2,
  /** The store, which keeps the message until it is due. Also for wills. */
  DELAYED: 3,
  /** Only the retained store, because the subscribers have had an earlier attempt. */
  RETAINED: 4,
} as const;
export type Target = (typeof TARGET)[keyof typeof TARGET];
