/** The names of the quotas in the dashboard's form, which warnings use too. */
export const QUOTA_LABELS = {
  connectionsMax: 'Connections',
  persistentSessionsMax: 'Stored sessions',
  subscriptionsMax: 'Subscriptions',
  queuedBytesMax: 'Size of all queues',
  retainedMessagesMax: 'Retained messages',
  retainedBytesMax: 'Size of retained messages',
  connectsPerSecondMax: 'Connects per second',
  messagesInPerSecondMax: 'Messages received per second',
  bytesInPerSecondMax: 'Data received per second',
  messagesOutPerSecondMax: 'Messages sent per second',
  bytesOutPerSecondMax: 'Data sent per second',
};
