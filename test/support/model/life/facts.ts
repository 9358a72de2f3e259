/** What the records of the clients prove about a message: whether the broker had it, when, and to whom it was owed. */
import type { Connection, History, Message, Party, Receiver, Round } from './history.js';
import type { Profile } from './plan.js';

/** Events on different connections that are closer than this count in the order of their effects (docs/internals/races.md). */
export const SAME_MOMENT_MS = 10;

/** Returns whether a connection is open, or has ended with a DISCONNECT behind all of its messages. */
export function isOrderly({ end }: Connection): boolean {
  return end === undefined || end === 'disconnect';
}

/** Returns whether the broker is responsible for a message. QoS 0 may be lost with a connection that breaks. */
export function isTaken(message: Message): boolean {
  return message.qos > 0 ? message.acceptedAt !== undefined : isOrderly(message.connection);
}

/** Returns whether a receiver had the session or the connection to get a message of the last round. */
export function isOwed(history: History, receiver: Receiver, message: Message): boolean {
  const at = firstPublishedAt(message);
  if (isStoredFor(receiver.profile, message)) return receiver.connections[0]!.readyAt! < at;
  return isConnectedSince(receiver, at) || isQueuedAtQos0(history, receiver, message);
}

/** Returns whether `features.queueQos0` stores a message, because it was published just before the receiver's return. */
export function isQueuedAtQos0({ queuesQos0 }: History, receiver: Receiver, message: Message): boolean {
  const { profile, connections } = receiver;
  if (!queuesQos0 || !profile.isPersistent || isStoredFor(profile, message)) return false;
  const [at, { closedAt = Infinity }] = [firstPublishedAt(message), connections.at(-2) ?? {}];
  return closedAt < at && !isConnectedSince(receiver, at) && isConnectedSince(receiver, Infinity);
}

/** Returns the time since which a receiver has had the session or the connection on which a message has arrived `at`. */
export function subscribedAt(history: History, receiver: Receiver, message: Message, at: number): number {
  const { profile, connections } = receiver;
  const isStored = isStoredFor(profile, message) || (history.queuesQos0 && profile.isPersistent);
  return (isStored ? connections[0]! : connectionAt(receiver, at)).readyAt ?? Infinity;
}

function isConnectedSince({ connections }: Receiver, at: number): boolean {
  const { readyAt = Infinity, end } = connections.at(-1)!;
  return end === undefined && readyAt < at;
}

export function isStoredFor(receiver: Profile, message: Message): boolean {
  return receiver.isPersistent && receiver.qos > 0 && message.qos > 0;
}

export function publishedAt(message: Message): number {
  return isWill(message) ? message.connection.endedAt! : message.sentAt;
}

/** The will of a node that was given up is published before its client notices the end. */
function firstPublishedAt(message: Message): number {
  return Math.min(publishedAt(message), message.seenAt ?? Infinity);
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

// -- Connections and nodes ---------------------------------------------------------------------------------------

/** Returns the connection on which a client has received something at a time. */
export function connectionAt({ connections }: Party, at: number): Connection {
  return connections.findLast((_, index) => (connections[index - 1]?.endedAt ?? -Infinity) < at)!;
}

/** Returns the accepted connections of a message's sender that have followed the one on which it was first sent. */
export function laterConnections({ publishers, devices, panels }: History, message: Message): Connection[] {
  const { connections } = [...publishers, ...devices, ...panels].find(one => one.profile === message.from)!;
  return connections.filter(one => one !== message.connection && one.readyAt! > message.sentAt);
}

/** Returns the connections on which a message was sent, the first one first. */
export function attemptsOf(history: History, message: Message): Connection[] {
  const { connection, isResent, acceptedAt = Infinity } = message;
  if (!isResent) return [connection];
  return [connection, ...laterConnections(history, message).filter(({ readyAt }) => readyAt! < acceptedAt)];
}

export function areSeparated({ separated = [] }: Round, one: number, other: number): boolean {
  return one !== other && separated.some(pair => pair.includes(one) && pair.includes(other));
}

/** Returns whether a node was separated from any other. */
export function isSeparated({ separated = [] }: Round, node: number): boolean {
  return separated.some(pair => pair.includes(node));
}

export function isCalm({ hasDelays, closesConnections, hasOutage, endedNodes }: Round): boolean {
  return !hasDelays && !closesConnections && !hasOutage && endedNodes === undefined;
}

export function isWillOfLostNode(history: History, message: Message): boolean {
  const { seenAt = Infinity, connection } = message;
  return isWill(message) && roundAt(history, seenAt).lostNodes?.includes(connection.node) === true;
}

// -- The real order of events ------------------------------------------------------------------------------------

/** Returns whether a broker with one thread would certainly have handled `one` before `other`. */
export function isBefore(history: History, one: Message, other: Message): boolean {
  if (one === other) return false;
  return orderOfSender(one, other) ?? latestOf(history, one) < earliestOf(history, other);
}

/** Returns whether `one` precedes `other` because their sender has ordered them, or undefined if it has not. */
function orderOfSender(one: Message, other: Message): boolean | undefined {
  if (one.from !== other.from || one.isResent || other.isResent) return undefined;
  if (one.connection === other.connection)
    return isWill(other) || (!isWill(one) && one.sentAt < other.sentAt);
  const isOrdered = isStatus(one) && isStatus(other) && one.connection.readyAt !== undefined;
  return isOrdered ? one.sentAt < other.sentAt : undefined;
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
  const { acceptedAt = Infinity, seenAt = Infinity, connection } = message;
  if (message.isResent) return acceptedAt;
  if (!isWill(message)) return Math.min(acceptedAt, seenAt + SAME_MOMENT_MS);
  const { closedAt = Infinity } = connection;
  const isDueAtClose = delayMsOf(message) === 0 && isCalm(roundAt(history, closedAt));
  return Math.min(seenAt, isDueAtClose ? closedAt : Infinity) + SAME_MOMENT_MS;
}

/** A clean session ends with its connection, and so does the delay of its will. */
export function delayMsOf({ from, delaySeconds = 0 }: Message): number {
  return from.isPersistent ? 1000 * delaySeconds : 0;
}
