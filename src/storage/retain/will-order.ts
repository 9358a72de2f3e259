/**
 * Keeps the statuses of a connection before its will, in a cluster from storage format 17 on.
 *
 * Another node can publish a will while its connection is cut off and still publishes statuses. Those have later dates than
 * the will, and reach the store after it. The topic's setter shows that the connection has ended only until the next message
 * replaces it, so the range also notes the connection among its recent ids.
 *
 * The thread of a refused status publishes the will again if the topic no longer has it (mqtt/session/repeated-will.ts).
 */
import { NO_BYTES } from '../../common/base/bytes.js';
import type { ConnectionStamp } from '../../common/contract/fence.js';
import { type RetainFence, type RetainReader, SET_BY } from '../../common/contract/retain.js';
import { WILL_ID_MIN } from '../../common/contract/will.js';
import type { SeenIds } from '../kv/coprocessor/seen-ids.js';
import type { KvWriter } from '../kv/engine/engine.js';
import { CLUSTER_CLOCKS, type Decision, decide } from './fence.js';
import { publishedAtMsOf, type Setter } from './setter.js';

export class WillOrder {
  private readonly seenIds: SeenIds;

  constructor(seenIds: SeenIds) {
    this.seenIds = seenIds;
  }

  /** Corrects the decision on a status for a topic that has the stored value `previous`. */
  amend(
    decision: Decision,
    fence: RetainFence,
    request: RetainReader,
    previous: Uint8Array | undefined,
    writer: KvWriter,
  ): Decision {
    const { stamp, dueMs } = fence;
    if (dueMs === undefined) return decision;
    const { verdict, setter, replaced } = decision;
    if (fence.setBy !== SET_BY.CLIENT) {
      // Any other will comes from the thread of its connection, behind the statuses.
      if (request.deduplicationId !== 0 || fence.uncertaintyMs)
        this.seenIds.put(idOf(stamp), request.head.publishedAtMs, NO_BYTES, writer);
      const followsStatus = isOf(replaced, stamp) && replaced.setBy === SET_BY.CLIENT;
      return followsStatus ? dueFrom(Math.min(publishedAtMsOf(previous!), fence.sentMs), decision) : decision;
    }
    if (verdict === 'superseded' && isOf(setter, stamp)) return dueFrom(dueMs, decision);
    if (verdict !== 'replace' || isOf(replaced, stamp) || !this.seenIds.get(idOf(stamp), writer))
      return decision;
    const kept = decide(fence, request.message, previous, true, CLUSTER_CLOCKS);
    return { ...kept, verdict: 'superseded' };
  }
}

function isOf(setter: Setter | undefined, { client, nonce }: ConnectionStamp): setter is Setter {
  return setter?.stamp.client === client && setter.stamp.nonce === nonce;
}

/** Dates the will that a topic keeps no earlier than a status of its connection, so that no message from between replaces it. */
function dueFrom(statusMs: number, decision: Decision): Decision {
  const setter = decision.setter!;
  return { ...decision, setter: { ...setter, dueMs: Math.max(setter.dueMs ?? 0, statusMs) } };
}

/** The nonce has 30 random bits, and the client's digest supplies the other 22. */
function idOf({ client, nonce }: ConnectionStamp): number {
  return WILL_ID_MIN + (client % 2 ** 22) * 2 ** 30 + (nonce % 2 ** 30);
}
