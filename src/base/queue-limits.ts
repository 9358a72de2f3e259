/** The limits of one session's queue. Where a node or a tenant sets one of them, they hold for connected sessions too. */
export const QUEUE_LIMITS = ['queueMessagesMax', 'queueBytesMax', 'queueDropPolicy'] as const;
