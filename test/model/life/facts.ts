/**
 * What the records of the clients prove about a message: whether the broker had it, when, and to whom it was
 * owed.
 */
import type { Connection, History, Message, Receiver, Round } from './history.js';
import type { Profile } from './plan.js';

/**
 * Events on different connections that are closer than this count in the order of their effects
 * (docs/races.md).
 */
const SAME_MOMENT_MS = 10;

/** Returns whether the broker must have read all that was sent on a connection, up to its DISCONNECT. */
export function isReadWhole(history: History, { end, endedAt }: Connection): boolean {
  if (end === undefined) return true;
  return end === 'disconnect' && isCalm(roundAt(history, endedAt!));
}

/** Returns whether the broker is responsible for a message. */
export function isTaken(history: History, message: Message): boolean {
  if (isRewound(history, message)) return false;
  return message.qos > 0 ? message.acceptedAt !== undefined : isReadWhole(history, message.connection);
}

export function isRewound(history: History, { sentAt, acceptedAt = Infinity }: Message): boolean {
  const { rewind } = roundAt(history, sentAt);
  return rewind !== undefined && sentAt < rewind.to && acceptedAt > rewind.from;
}

/** Returns whether a receiver must get a message of the last round, unless a drop is counted. */
export function isOwed(history: History, receiver: Receiver, message: Message): boolean {
  const { profile, connections } = receiver;
  const at = publishedAt(message);
  if (isStoredFor(profile, message)) return connections[0]!.readyAt! < at;
  const { hasGaps, leavesSessionsTo } = history.rounds.at(-1)!;
  if (hasGaps) return false;
  if (isConnectedSince(receiver, at)) return true;
  // A stop that runs out of time loses the QoS 0 messages that it has not yet queued.
  if (leavesSessionsTo !== undefined) return false;
  const { closedAt = Infinity } = connections.at(-2) ?? {};
  return history.queuesQos0 && profile.isPersistent && closedAt < at && isConnectedSince(receiver, Infinity);
}

export function isConnectedSince({ connections }: Receiver, at: number): boolean {
  const { readyAt = Infinity, end } = connections.at(-1)!;
  return end === undefined && readyAt < at;
}

export function isStoredFor(receiver: Profile, message: Message): boolean {
  return receiver.isPersistent && receiver.qos > 0 && message.qos > 0;
}

export function publishedAt(message: Message): number {
  return isWill(message) ? message.connection.endedAt! : message.sentAt;
}

export function roundAt({ rounds }: History, at: number): Round {
  return rounds.findLast(({ beganAt }) => beganAt <= at)!;
}

export const rootOf = ({ topic }: Message): string => topic.slice(0, topic.indexOf('/'));
export const keyOf = ({ from, topic }: Message): string => `${from.tenant}/${topic}`;
export const wordOf = (payload: string | undefined): string | undefined => payload?.split(' ')[0];

export const isWill = (message: Message): boolean => message.connection.will === message;

/** A status is a retained will, or what a connection retains on the topic of its retained will. */
export function isStatus({ retain, topic, connection: { will } }: Message): boolean {
  return retain && will?.retain === true && will.topic === topic;
}

/**
 * Returns whether the broker may still hold back, or may have lost, the will of a connection that ended in
 * this round.
 */
export function mayLackWill(round: Round, { isPersistent }: Profile): boolean {
  return Boolean(isPersistent ? round.defersWills && !round.awaitsWills : round.losesCleanWills);
}

// -- The real order of events ------------------------------------------------------------------------------------

/** Returns whether a broker with one thread would certainly have handled `one` before `other`. */
export function isBefore(history: History, one: Message, other: Message): boolean {
  if (one === other) return false;
  if (one.from === other.from && !one.isResent && !other.isResent) {
    if (one.connection === other.connection)
      return isWill(other)
        ? !mayFollowOwnWill(history, one, other)
        : !isWill(one) && one.sentAt < other.sentAt;
    if (isStatus(one) && isStatus(other) && one.connection.readyAt !== undefined)
      return one.sentAt < other.sentAt;
  }
  return latestOf(history, one) < earliestOf(history, other);
}

/** A node that was given up reads its sockets only after another one has published their wills. */
function mayFollowOwnWill(history: History, { seenAt = Infinity }: Message, will: Message): boolean {
  return isWillOfLostNode(history, will) && seenAt > will.seenAt!;
}

export function isWillOfLostNode(history: History, { seenAt = Infinity, connection }: Message): boolean {
  return roundAt(history, seenAt).lostNodes?.includes(connection.node) === true;
}

/** Returns the earliest time at which a message can have been published, or a will can have become due. */
function earliestOf(history: History, message: Message): number {
  const { end, endedAt } = message.connection;
  if (!isWill(message) || endedAt === undefined) return message.sentAt;
  const round = roundAt(history, endedAt);
  if (end === 'cut' && isCalm(round)) return endedAt + delayMsOf(message);
  // A client notices only later that the broker has ended its connection.
  return Math.max(message.sentAt, Math.min(endedAt, round.actedAt ?? round.beganAt));
}

/** Returns the time by which a message was certainly published, or a will was certainly due. */
function latestOf(history: History, message: Message): number {
  const { sentAt, acceptedAt = Infinity, seenAt = Infinity, connection } = message;
  if (message.isResent) return acceptedAt;
  if (!isWill(message)) return Math.min(acceptedAt, seenAt + SAME_MOMENT_MS);
  // A restored session can have a will that was published after the copy was made.
  if (history.rounds.some(({ rewind }) => rewind && sentAt < rewind.to && seenAt > rewind.from))
    return Infinity;
  const { closedAt = Infinity } = connection;
  // A node that is lost just after a will cannot report it as done, so the will becomes due once more.
  if (isWillOfLostNode(history, message)) return Infinity;
  const isDueAtClose = delayMsOf(message) === 0 && isCalm(roundAt(history, closedAt));
  return Math.min(seenAt, isDueAtClose ? closedAt : Infinity) + SAME_MOMENT_MS;
}

/** A clean session ends with its connection, and so does the delay of its will. */
export function delayMsOf({ from, delaySeconds = 0 }: Message): number {
  return from.isPersistent ? 1000 * delaySeconds : 0;
}

export function isCalm({ closesConnections, hasGaps }: Round): boolean {
  return !closesConnections && !hasGaps;
}
