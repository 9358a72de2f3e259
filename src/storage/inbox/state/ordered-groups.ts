/**
 * The part of a range in ordered groups (`$oshare`). Its leader names the members that it stores, and the publishing threads
 * choose among them (mqtt/message/ordered-members.ts).
 *
 * A group *skips* a member that has been away for too long (inbox/background/group-returns.ts), until it connects again.
 * The session's record says so, because the publishers must not return to that member with each new leader.
 */
import type { ByteReader } from '../../../common/base/bytes.js';
import { listMember, MEMBER, type MemberList } from '../../../common/contract/member-list.js';
import { OPTION } from '../../../common/contract/subscription.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { readSkipMember } from '../format/queue-commands.js';
import { isLongGone } from './group-draw.js';
import type { RangeMeta } from './range-meta.js';
import { NO_GROUPS, type SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';
import type { ClientTest } from './subscribers.js';

/** Lists the wanted members of the group `key`. One that is long gone counts as skipped. */
export function listMembers(
  sessions: Sessions,
  reader: KvReader,
  tenant: string,
  key: string,
  nowMs: number,
  isWanted: ClientTest | undefined,
): MemberList {
  let list = '';
  for (const [clientId, options] of sessions.subscribersOf(tenant)?.membersOf(key) ?? []) {
    const session = isWanted?.(clientId) === false ? undefined : sessions.load(tenant, clientId, reader);
    if (session === undefined) continue;
    const flags =
      ((options & OPTION.QOS) === 0 ? 0 : MEMBER.STORES) |
      ((options & OPTION.QUEUES_QOS0) === 0 ? 0 : MEMBER.QUEUES_QOS0) |
      (session.skippedBy.includes(key) || isLongGone(session, nowMs) ? MEMBER.SKIPPED : 0);
    list += listMember(clientId, flags);
  }
  return list;
}

/** Applies SKIP_MEMBER. */
export function skipMember(sessions: Sessions, meta: RangeMeta, input: ByteReader, writer: KvWriter): void {
  const { client, lastAttachment, group } = readSkipMember(input);
  if (!meta.holds(client) || meta.placements.isMovedOut(client.tenant)) return;
  const session = sessions.load(client.tenant, client.clientId, writer);
  if (session?.lastAttachment !== lastAttachment || session.skippedBy.includes(group)) return;
  session.skippedBy = [...session.skippedBy, group];
  sessions.touch(session);
  sessions.onSubscription?.(session, group, 0);
}

/** Gives a session that is about to be attached its publishers back. */
export function readmitMember(
  sessions: Sessions,
  session: SessionRecord,
  nowMs: number,
  reader: KvReader,
): void {
  if (session.skippedBy.length === 0 && !isLongGone(session, nowMs)) return;
  session.skippedBy = NO_GROUPS;
  for (const { filter } of sessions.subscriptions(session, reader))
    if (isOrderedKey(filter)) sessions.onSubscription?.(session, filter, 0);
}
