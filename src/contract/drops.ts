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
  delayed_limit: 'the tenant has reached limits.delayedMessagesMax or limits.delayedBytesMax',
  delay_unsupported: 'delayed messages need all nodes that store sessions to be upgraded from 0.3.0',
  store_unavailable: 'the store did not take the message: it has no quorum, its disk is full, or it restarts',
  publisher_waiting:
    'earlier messages of the client wait, and it has left or sent too much behind them (limits.pendingPublishBytesMax)',
  plugin_refused: 'the plugin refuses the message',
  plugin_failed: 'the plugin has failed on the message',
  link_congested: 'the link to another node is congested, so the subscribers there miss the message',
  link_lost: 'the link to another node was given up, so the subscribers there may miss the message',
} as const;

export type DropReason = keyof typeof DROP_TEXTS;
