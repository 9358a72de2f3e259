import type { DelayedView } from '../../../common/clients/clients.js';
import { viewOf } from '../../../common/clients/message-view.js';
import { type DelayedScan, SLICE_BYTES_MAX } from '../../../common/clients/requests.js';
import type { Slice } from '../../../common/clients/scan.js';
import { idOfText, idText, readDelayed } from '../../../common/contract/delayed.js';
import { matches } from '../../../common/topic/topic.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { InboxKeys } from '../format/keys.js';

/** A slice ends after this many messages, also if few of them match its filter. */
const READ_MAX = 2000;
const KEYS = new InboxKeys();

/** Reads one slice of a tenant's delayed messages for an operator. */
export function readDelayedSlice(engine: KvReader, scan: DelayedScan): Slice<DelayedView> {
  const { tenant, filter, limit, payloadBytesMax } = scan;
  const start = copyOf(KEYS.delayed(tenant, idOfText(scan.from) ?? { dueMs: 0, deduplicationId: 0 }));
  const items: DelayedView[] = [];
  let next: string | undefined;
  let read = 0;
  let bytes = 0;
  engine.scan(start, KEYS.allDelayed(tenant).end, (_, value) => {
    const { message, origin, ...id } = readDelayed(value);
    if (items.length >= limit || bytes >= SLICE_BYTES_MAX || read++ === READ_MAX) next = idText(id);
    else if (filter === undefined || matches(filter, Buffer.from(message.topic).toString())) {
      // The expiry interval has not begun.
      const view = viewOf(message, payloadBytesMax, message.publishedAtMs);
      items.push({
        id: idText(id),
        dueAtMs: id.dueMs,
        clientId: origin?.clientId,
        user: origin?.user,
        ...view,
      });
      bytes += value.length - message.payload.length + view.payloadBase64.length;
    }
    return next === undefined;
  });
  return { items, next };
}
