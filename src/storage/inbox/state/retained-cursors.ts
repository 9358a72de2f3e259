import { awaitsRetained, type RetainedCursor } from '../../../common/contract/subscription.js';
import type { KvWriter } from '../../kv/engine/engine.js';
import { readSubscriptionCursor, readSubscriptionValue, subscriptionValue } from '../format/values.js';
import type { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/**
 * Stores how far the retained messages of subscriptions have been queued, and returns the stored cursors in place of the
 * empty ones. Any other write of a subscription deletes its cursor, and an export leaves it out, so that the lookup starts
 * from the beginning.
 */
export function exchangeCursors(
  sessions: Sessions,
  session: SessionRecord,
  cursors: readonly RetainedCursor[],
  writer: KvWriter,
): RetainedCursor[] {
  const stored: RetainedCursor[] = [];
  for (const { filter, cursor } of cursors) {
    const key = sessions.keys.filter(session, filter);
    const value = writer.get(key);
    if (value === undefined) continue;
    const subscription = readSubscriptionValue(filter, value);
    if (cursor.length === 0) stored.push({ filter, cursor: Buffer.from(readSubscriptionCursor(value)) });
    else if (awaitsRetained(subscription))
      writer.put(key, subscriptionValue(sessions.value, subscription, cursor));
  }
  return stored;
}
