/** The reasons why a message is dropped: their names in metrics, events, traces and Explain, with their sentences. */
export const DROP_TEXTS = {
  queue_full:
    "the session's queue is full (limits.queueMessagesMax, limits.queueBytesMax, limits.connectedQueuesBytesMax)",
  displaced: "the session's queue is full, so its oldest message was dropped to make room for this one",
  slow_consumer:
    'the client reads too slowly, and its output buffer is full (limits.connectionBufferBytesMax)',
  expired: 'the Message Expiry Interval has passed',
  too_large: "the packet exceeds the client's Maximum Packet Size",
  session_gone: 'the session that was chosen for the message has ended',
  not_authorized: 'the client may not publish to this topic',
  read_denied: 'the client may not read this topic',
  no_receiver: 'no subscription matches the topic',
  topic_limit: 'the topic is longer or deeper than limits.topic* allows',
  payload_format: 'the payload is declared as UTF-8, and is not',
  retain_limit: 'the message is not retained, because a limit of retained messages is reached',
  queue_quota: 'no stored session gets the message, because the tenant has reached quotas.queuedBytesMax',
  rate_quota: 'the tenant is over quotas.messagesOutPerSecondMax or quotas.bytesOutPerSecondMax',
  delay_invalid: 'the topic begins with $delayed/, and is not valid as that of a delayed message',
  delayed_limit:
    "the tenant's delayed messages have no room on the disk, or have reached limits.delayedMessagesMax, limits.delayedBytesMax or their share of quotas.queuedBytesMax",
  delay_unsupported: 'delayed messages need a newer storage format than the cluster has',
  store_unavailable: 'the store did not take the message: it has no quorum, its disk is full, or it restarts',
  store_behind: 'absent sessions miss the message, because QoS 0 arrives faster than the store can queue it',
  publisher_waiting:
    'earlier messages of the client wait, and it has left or sent too much behind them (limits.pendingPublishBytesMax)',
  plugin_refused: 'the plugin refuses the message',
  plugin_failed: 'the plugin has failed on the message',
  link_congested: 'the link to another node is congested, so the subscribers there miss the message',
  link_lost: 'the link to another node was given up, so the subscribers there may miss the message',
} as const;

export type DropReason = keyof typeof DROP_TEXTS;

/**
 * The remedy for each reason for which the broker drops messages unasked. Such a *loss* reaches the log and an alarm. A
 * reason has null if it is no loss, or if it has a report of its own.
 */
export const LOSS_REMEDIES: Readonly<Record<DropReason, string | null>> = {
  slow_consumer:
    'If only the latest message of a topic matters, set features.conflatedTopics. Otherwise let the client read faster or use QoS 1, or raise limits.burstBytesMax or limits.connectionBufferBytesMax.',
  too_large: "Raise the subscriber's Maximum Packet Size, or publish smaller messages.",
  topic_limit:
    'Shorten the topic, or raise limits.topicLevelsMax, limits.topicLevelBytesMax or limits.topicBytesMax.',
  payload_format: 'Let the publisher send valid UTF-8, or leave out the Payload Format Indicator.',
  retain_limit:
    'Delete retained messages, or raise retainedMessagesMax or retainedBytesMax in limits or quotas.',
  queue_quota: "End unused sessions, or raise the tenant's quotas.queuedBytesMax.",
  rate_quota: "Raise the tenant's outgoing rates, or use QoS 1, whose messages wait.",
  delay_invalid: 'Publish to $delayed/SECONDS/TOPIC, or set features.delayedMessages to false.',
  delayed_limit:
    'Delete delayed messages, enlarge the disk, or raise limits.delayedMessagesMax, limits.delayedBytesMax or quotas.queuedBytesMax if one is set.',
  delay_unsupported: 'Upgrade the remaining nodes.',
  store_unavailable: 'Start the missing nodes or free disk space; "shoalmq cluster doctor" names the cause.',
  store_behind: 'Publish more slowly or at QoS 1, add stores, or set features.queueQos0 to false.',
  publisher_waiting:
    'Relieve the full queue or the slow store for which the publisher waits, or raise limits.pendingPublishBytesMax.',
  plugin_failed: 'Correct the plugin; the log has its error.',
  link_congested: "Check the other node's load and the network, raise limits.burstBytesMax, or use QoS 1.",
  link_lost: 'Check the other node and the network; persistent sessions at QoS 1 outlast such a failure.',
  // The remedy for a full queue depends on the queue (mqtt/dispatch/drop-log.ts).
  queue_full: null,
  displaced: null,
  // A store reports a session that the broker's limit has ended. Clients and operators end the others.
  session_gone: null,
  // The publisher, the subscribers or the operator's rules have asked for these.
  expired: null,
  no_receiver: null,
  not_authorized: null,
  read_denied: null,
  plugin_refused: null,
};

/** In the day after a change of a tenant's rules, `not_authorized` is a loss too. MQTT 3 cannot tell the publisher. */
export const NEW_RULES_REMEDY =
  'The access rules have changed within the last day. If these clients are meant to publish, allow the topics that "shoalmq refusals" lists, or run "shoalmq acl unmatched allow" for their tenant.';

/** A client that has missed a message, or that has published one which no single receiver has missed. */
export interface Loss {
  readonly reason: DropReason;
  readonly tenant: string;
  readonly clientId: string;
}
