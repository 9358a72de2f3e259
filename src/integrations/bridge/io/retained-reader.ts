import { call } from '../../../broker/mqtt/operator/calls.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ByteReader } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { readPageCount, readPageEnd, writeLookup } from '../../../common/contract/retain.js';
import type { ReadRetained, RetainedPage } from '../retained-scan.js';

const PAGE = { messagesMax: 256, bytesMax: 128 * 1024 };

/** Returns a reader of a tenant's retained messages. */
export function retainedReader(shard: Shard, tenant: string): ReadRetained {
  return (filter, cursor, done) => {
    const request = { ...PAGE, tenant, nowMs: shard.turns.clusterMs(), cursor };
    const store = shard.router.retainStoreOf(tenant);
    void call(shard, store, OP.RETAIN_LOOKUP, frame => writeLookup(frame, request, [filter]), readPage).then(
      done,
    );
  };
}

function readPage(body: ByteReader): RetainedPage {
  body.skip(5); // The reply has one filter, whose status is that of the whole reply.
  const messages = Array.from({ length: readPageCount(body) }, () => {
    const message = readMessage(body, new Message());
    const { topic, properties, payload } = message;
    return {
      ...message,
      topic: Buffer.from(topic),
      properties: Buffer.from(properties),
      payload: Buffer.from(payload),
    };
  });
  return { messages, next: readPageEnd(body) };
}
