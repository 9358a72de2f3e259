import { PUBACK, PUBREC, REASON } from '../../codec/codec.js';
import { encodeExplainedAck } from '../../codec/encoder.js';
import type { Connection } from '../connection/connection.js';
import { partOf } from '../message/batch.js';
import type { Failure } from '../message/failure.js';
import type { Publication } from '../message/publication.js';
import type { ThreadHooks } from '../monitor/shard-monitor.js';
import type { InflightIn } from './inflight-in.js';

/** Acknowledges a client's messages when they are finished. */

interface Acknowledging {
  readonly connection: Connection;
  readonly hooks: ThreadHooks;
  readonly inflightIn: InflightIn | null;
  readonly keepsAnswers: boolean;
}

/**
 * Sends PUBACK or PUBREC for the finished messages of a publication, which precede `end`. It closes the connection instead if
 * the client must send them again.
 */
export function acknowledgePublish(
  session: Acknowledging,
  publication: Publication,
  end = publication.count,
): void {
  const { failure, partFailures, withheld } = publication;
  const start = withheld?.acknowledged ?? 0;
  if (withheld !== null) withheld.acknowledged = end;
  if (publication.mustBeResent) {
    const reason = failure!.reasonString ?? 'the message could not be stored';
    session.connection.fail(REASON.implementationSpecificError, '4.13', reason);
    return;
  }
  // A message that was refused on arrival has neither a topic nor a time.
  if (publication.topic !== null)
    session.connection.io.sender.acknowledgementLatencies.add(publication.publishedAtMs, end - start);
  const isV5 = session.connection.version === 5;
  if (
    publication.count > 1 &&
    (!isV5 || publication.isWhollyTaken) &&
    (failure ?? partFailures ?? withheld) === null &&
    !session.hooks.monitor?.hasTraces
  ) {
    session.inflightIn!.respondToAll(publication);
    return session.connection.acknowledgeBatch(publication);
  }
  for (let at = start; at < end; at++) {
    const packetId = publication.packetIdAt(at);
    const own = partFailures?.get(at);
    const temporary = isV5 ? undefined : own?.isTemporary ? own : failure;
    if (temporary?.isTemporary)
      return session.connection.fail(REASON.quotaExceeded, '4.13', temporary.reasonString!);
    const code = isV5 ? ((own ?? failure)?.reasonCode ?? successOf(publication, at)) : 0;
    const message =
      code === REASON.quotaExceeded && publication.isMixed ? partOf(publication, at) : publication;
    respond(session, message, packetId, code, own ?? failure);
  }
}

function successOf(publication: Publication, index: number): number {
  return publication.isTaken(index) ? 0 : REASON.noMatchingSubscribers;
}

function respond(
  session: Acknowledging,
  publication: Publication,
  packetId: number,
  reasonCode: number,
  failure: Failure | null,
): void {
  const { qos } = publication;
  const { connection } = session;
  const type = qos === 1 ? PUBACK : PUBREC;
  session.inflightIn!.respond(qos, packetId, reasonCode);
  if (reasonCode !== REASON.quotaExceeded) return connection.sendAck(type, packetId, reasonCode);
  if (publication.markAttachment !== 0 && session.keepsAnswers)
    session.inflightIn!.keepRefusal(packetId, connection.turns.monotonicMs());
  countOverQuota(connection, { failure, topic: publication.topic });
  const reasonString = failure?.reasonString ?? null;
  if (reasonString === null || !connection.wantsProblems)
    return connection.sendAck(type, packetId, reasonCode);
  const explanation = { reasonCode, reasonString };
  connection.sendPacket(type, encodeExplainedAck(type, packetId, explanation, connection.packetBytesMax));
}

/** Adds a message that a quota, a limit or a full queue has refused to the recent refusals. */
export function countOverQuota(
  connection: Connection,
  { failure, topic }: Pick<Publication, 'failure' | 'topic'>,
): void {
  const cause = failure?.reasonString ?? "a receiver's queue is full, or the store cannot take the message";
  connection.io.clientLog.count(connection, 'message', REASON.quotaExceeded, cause, topic?.name);
}
