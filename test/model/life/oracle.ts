/**
 * Judges the last round of a history by docs/guarantees.md and docs/races.md. It is pure, and each exception that it makes
 * is one that those pages state.
 */

import { describe, nameOf, placeOf, timeOf } from './evidence.js';
import {
  delayMsOf,
  isBefore,
  isCalm,
  isConnectedSince,
  isOwed,
  isReadWhole,
  isRewound,
  isStatus,
  isStoredFor,
  isTaken,
  isWill,
  isWillOfLostNode,
  keyOf,
  mayLackWill,
  publishedAt,
  rootOf,
  roundAt,
  wordOf,
} from './facts.js';
import {
  type Arrival,
  type History,
  type Message,
  messageOf,
  type Observation,
  type Party,
  type Receiver,
  type Round,
} from './history.js';
import { SMALL_TENANT } from './plan.js';

/** A later event cannot repair these violations. The others may only mean that the traffic has not settled yet. */
const FINAL_RULES = ['tenant', 'damage', 'order', 'twice', 'session', 'false-will', 'early-will'] as const;

export interface Violation {
  readonly rule:
    | (typeof FINAL_RULES)[number]
    | 'loss'
    | 'count'
    | 'retained'
    | 'shared'
    | 'status'
    | 'last-status';
  readonly evidence: string;
}

/** The reasons for which a connected subscriber may miss a message that is not stored for it. */
const LIVE_DROPS = ['slow_consumer', 'link_congested'];
const STOP_GRACE_MS = 60_000;

export function isFinal({ rule }: Violation): boolean {
  return FINAL_RULES.some(final => final === rule);
}

export function judge(history: History, observation: Observation): Violation[] {
  return [
    ...history.receivers.flatMap(one => [
      ...judgeArrivals(history, one),
      ...judgeCopies(history, one),
      ...judgeOrder(history, one),
    ]),
    ...judgeSessions(history),
    ...judgeLosses(history, observation),
    ...judgeRetained(history, observation),
    ...judgeSharedTopics(history, observation),
    ...judgeStatuses(history, observation),
  ];
}

function* judgeArrivals(history: History, { profile, roots, arrivals }: Receiver): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  for (const { topic, payload, at, isRetained, hasProperties, hasIdentifier } of arrivals) {
    const message = messageOf(history, payload);
    const broken = (rule: Violation['rule'], remark = ''): Violation => {
      const what = message === undefined ? JSON.stringify(payload) : describe(message);
      return { rule, evidence: `${nameOf(profile)} got ${what} at ${timeOf(at)}${remark}` };
    };
    if (message?.topic !== topic || !roots.includes(rootOf(message))) {
      yield broken('damage', ` on ${topic}`);
      continue;
    }
    const { from, connection } = message;
    if (from.tenant !== profile.tenant) yield broken('tenant');
    if (hasProperties === false && from.version === 5) yield broken('damage', ' without its properties');
    if (hasIdentifier === false) yield broken('damage', ' without the subscription identifier');
    if (isRetained || !isWill(message)) continue;
    if (isReadWhole(history, connection) && !round.hasGaps) yield broken('false-will');
    if (isInGrace(history, message) && at < round.beganAt + STOP_GRACE_MS) yield broken('early-will');
  }
}

/**
 * A message arrives once, unless it had to be sent again, or is a status that corrects the broker's own
 * disorder.
 */
function* judgeCopies(history: History, receiver: Receiver): Iterable<Violation> {
  const { profile, arrivals, earlierArrivals = [], isConnector } = receiver;
  if (isConnector) return;
  const byTopic = new Map<string, Message[]>();
  const copies = new Map<Message, Arrival>();
  for (const [index, arrival] of [...earlierArrivals, ...arrivals].entries()) {
    const message = messageOf(history, arrival.payload);
    if (message === undefined) continue;
    if (!byTopic.has(message.topic)) byTopic.set(message.topic, []);
    const [before, first] = [byTopic.get(message.topic)!, copies.get(message)];
    const isSecond = first !== undefined && !arrival.isRetained && index >= earlierArrivals.length;
    if (
      isSecond &&
      !mayComeAgain(history, receiver, message, first.at, arrival) &&
      !mayFollowDelay(history, receiver, message, first, arrival, before) &&
      !corrects(history, message, before) &&
      !followsOwnRepeat(history, receiver, message, first)
    ) {
      const last = before.slice(-4).map(({ payload }) => payload);
      const when = `at ${timeOf(first.at)} and, behind ${last.join(', ')}, at ${timeOf(arrival.at)}`;
      const place = placeOf(receiver.connections.findLast(({ readyAt = 0 }) => readyAt < arrival.at)!);
      yield { rule: 'twice', evidence: `${nameOf(profile)} ${place} got ${describe(message)} ${when}` };
    }
    before.push(message);
    if (!arrival.isRetained) copies.set(message, arrival);
  }
}

/** Returns whether MQTT, or a failure since the copy at `firstAt`, explains another copy of a message. */
function mayComeAgain(
  history: History,
  { profile, connections }: Receiver,
  message: Message,
  firstAt: number,
  { at, isDup }: Arrival,
): boolean {
  const rounds = [roundAt(history, firstAt), roundAt(history, at)];
  const had = (effect: keyof Round) => rounds.some(round => round[effect]);
  // Release 0.8.0 repeats statuses without a cause.
  if (had('rewind') || (had('hasOldRelease') && isStatus(message))) return true;
  const [qos, isStored] = [Math.min(message.qos, profile.qos), isStoredFor(profile, message)];
  const hasEndedSince = (from: number) =>
    connections.some(({ endedAt = 0 }) => from < endedAt && endedAt < at);
  if (hasEndedSince(firstAt) && (isStored ? qos === 1 && isDup : had('hasGaps') || had('hasTimeouts')))
    return true;
  // The first attempt at a will may only have retained it, so that its first copy is a repeat.
  const attemptAt = Math.min(firstAt, message.connection.endedAt ?? Infinity);
  const isAttemptedAgain = isWill(message) && (had('endsNode') || isWillOfLostNode(history, message));
  if (isAttemptedAgain && hasEndedSince(attemptAt) && !isStored) return true;
  if (isWill(message))
    return (
      !message.from.isPersistent &&
      (had('hasGaps') || rounds.some(round => round.leavesSessionsTo === 'other nodes'))
    );
  // A node resends QoS 1 after the loss of a link. MQTT 3.8.4 allows that also for a subscription at QoS 0.
  const { node } = connections.findLast(({ readyAt = 0 }) => readyAt < at) ?? connections[0]!;
  if (message.qos === 1 && !isStored && node !== message.connection.node && had('hasGaps')) return true;
  return message.isResent === true && !(message.qos === 2 && isStored);
}

/** Returns whether a receiver has reconnected between two times, in a round in which a node or a store was slow. */
function hasReturnedSlowly(
  { hasTimeouts, hasGaps }: Round,
  connections: Party['connections'],
  from: number,
  to: number,
): boolean {
  return (
    Boolean(hasTimeouts || hasGaps) &&
    connections.slice(1).some(({ readyAt = 0 }) => from < readyAt && readyAt < to)
  );
}

/** Returns whether a slow node or store explains two copies of a message. */
function mayFollowDelay(
  history: History,
  receiver: Receiver,
  message: Message,
  first: Arrival,
  second: Arrival,
  before: readonly Message[],
): boolean {
  const round = roundAt(history, first.at);
  const { profile, connections } = receiver;
  const isLatest = isLatestStatus(history, message, before);
  // A replay after a cut or a freeze does not know what an earlier connection has got, unless the status was queued.
  const hasReturned = connections.some(({ readyAt = 0 }) => first.at < readyAt && readyAt < second.at);
  if (isLatest && hasReturned && !isStoredFor(profile, message) && !isCalm(roundAt(history, second.at)))
    return true;
  if (!profile.isPersistent || !hasReturnedSlowly(round, connections, round.beganAt, second.at)) return false;
  // The queue can hold a repeat for the earlier connection, and a QoS 0 message whose live copy is late.
  return first.qos || second.qos ? isLatest : history.queuesQos0;
}

/**
 * Returns whether a status follows an older retained message, and no later message, of those that came
 * `before` it.
 */
function corrects(history: History, status: Message, before: readonly Message[]): boolean {
  // A node that has stood still reads its sockets, and notices their ends, only when it continues.
  const isLate = isWill(status)
    ? isWillOfLostNode(history, status)
    : roundAt(history, status.sentAt).hasTimeouts;
  const dueAt = isLate ? status.seenAt! : publishedAt(status) + delayMsOf(status);
  // An earlier message without RETAIN does not change which status the subscriber is left with.
  const isEarlier = (one: Message) => (isWill(one) ? one.seenAt! : one.sentAt) < dueAt;
  const last = before.findLast(one => one.retain || !isEarlier(one))!;
  // Neither does one that the first copy has already followed.
  const others = before.filter((one, at) => one.retain || at > before.indexOf(status));
  return last !== status && last.retain && isLatestStatus(history, status, others);
}

/**
 * Returns whether the only earlier copy of a resent status can have been a repeat. That needs an attempt that an outage has
 * retained but not queued, and another retained message that has arrived since.
 */
function followsOwnRepeat(history: History, receiver: Receiver, status: Message, first: Arrival): boolean {
  if (!status.isResent || !isStatus(status) || !roundAt(history, first.at).hasGaps) return false;
  const { arrivals, earlierArrivals = [] } = receiver;
  const earlier = [...earlierArrivals, ...arrivals]
    .filter(({ topic, at }) => topic === status.topic && status.sentAt < at && at <= first.at)
    .map(({ payload }) => messageOf(history, payload));
  return earlier.indexOf(status) === earlier.length - 1 && earlier.at(-2)?.retain === true;
}

function isLatestStatus(history: History, message: Message, others: readonly Message[]): boolean {
  return isStatus(message) && !others.some(one => isBefore(history, message, one));
}

/** The first copies of a topic's messages arrive in order. Each topic has one publisher and one QoS. */
function* judgeOrder(
  history: History,
  { profile, arrivals, connections, copiesRetained }: Receiver,
): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  const seen = new Set<Message>();
  const newest = new Map<string, Message>();
  for (const { payload, isRetained, at } of arrivals) {
    const message = messageOf(history, payload);
    if (message === undefined || isRetained || rootOf(message) !== 'data' || seen.has(message)) continue;
    seen.add(message);
    if (message.sentAt < round.beganAt || isRewound(history, message)) continue;
    if (message.qos > 0 && message.acceptedAt === undefined) continue;
    if (copiesRetained && message.retain) continue;
    // A live copy may have waited at the receiver's next node, or may have passed the QoS 0 messages in its queue.
    const from = history.queuesQos0 && profile.isPersistent ? round.beganAt : message.sentAt;
    if (!isStoredFor(profile, message) && hasReturnedSlowly(round, connections, from, at)) continue;
    const isKept = isStoredFor(profile, message) && profile.tenant !== SMALL_TENANT;
    // The first attempt may have been dropped for this receiver, or have preceded its subscription.
    if (message.isResent && (!isKept || message.sentAt < connections[0]!.readyAt!)) continue;
    const newer = newest.get(message.topic);
    if (newer === undefined || newer.sentAt < message.sentAt) newest.set(message.topic, message);
    else if (mayFollowLostRefusal(round, message, newer)) continue;
    else if (isKept || newer.connection === message.connection || !mayReorderConnections(round))
      yield {
        rule: 'order',
        evidence: `${nameOf(profile)} got ${describe(message)} at ${timeOf(at)}, after ${describe(newer)}`,
      };
  }
}

/** MQTT 5 refuses single messages during an outage. A publisher that gets none of the answers resends the accepted ones too. */
function mayFollowLostRefusal({ hasGaps }: Round, message: Message, newer: Message): boolean {
  return (
    Boolean(hasGaps && message.isResent && newer.isResent) && message.from.version === 5 && message.qos === 1
  );
}

/**
 * The unconfirmed messages of a connection can follow those of the next after a time-out. Release 0.8.0
 * counts none.
 */
function mayReorderConnections({ hasTimeouts, hasOldRelease }: Round): boolean {
  return Boolean(hasTimeouts || hasOldRelease);
}

function* judgeSessions({ publishers, devices, panels, receivers }: History): Iterable<Violation> {
  for (const { profile, connections } of [...publishers, ...devices, ...panels, ...receivers]) {
    // MQTT 3.1 has no Session Present.
    if (profile.version === 3) continue;
    const wrong = connections.slice(1).find(one => one.isSessionPresent !== profile.isPersistent);
    if (wrong === undefined) continue;
    const evidence = `${nameOf(profile)} got Session Present ${wrong.isSessionPresent} ${placeOf(wrong)}`;
    yield { rule: 'session', evidence };
  }
}

/** A message that is owed has arrived, or is counted under a reason that applies to its receiver. */
function* judgeLosses(history: History, { drops }: Observation): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  const sent = history.messages.filter(one => one.sentAt >= round.beganAt && rootOf(one) === 'data');
  const shared = sharedMessagesOf(history);
  const live: Violation[] = [];
  let [overflowMin, overflowMax] = [0, 0];
  for (const receiver of history.receivers) {
    const { profile, arrivals, roots } = receiver;
    const arrived = new Set(arrivals.map(({ payload }) => payload));
    for (const message of roots.includes('shared') ? [...sent, ...shared] : sent) {
      if (message.from.tenant !== profile.tenant) continue;
      const isMissing = !arrived.has(message.payload);
      const isLost =
        isMissing && (isWill(message) || isTaken(history, message)) && isOwed(history, receiver, message);
      if (profile.tenant === SMALL_TENANT) {
        overflowMin += Number(isLost);
        overflowMax += Number(isMissing) + Number(message.isResent === true);
      } else if (isLost) {
        const loss = { rule: 'loss', evidence: `${nameOf(profile)} lacks ${describe(message)}` } as const;
        if (!isStoredFor(profile, message)) live.push(loss);
        else if (!drops.superseded || !mayBeSuperseded(history, message)) yield loss;
      }
    }
  }
  if (live.length > liveDropsOf(drops)) yield* live;
  const counted = drops.queue_full ?? 0;
  // During an outage the broker itself repeats messages, and a full queue refuses each attempt.
  if (!round.endsNode && (counted < overflowMin || (counted > overflowMax && !round.hasGaps))) {
    const evidence = `full queues have missed ${overflowMin} to ${overflowMax} messages, but ${counted} are counted`;
    yield { rule: 'count', evidence };
  }
}

/** Returns whether a fault can have kept a retained will from the store until its client had connected again. */
function mayBeSuperseded({ rounds, panels }: History, will: Message): boolean {
  if (!isWill(will) || !will.retain || isCalm(rounds.at(-1)!)) return false;
  return panels.some(({ connections }) => connections.slice(0, -1).includes(will.connection));
}

/** A topic retains its last acknowledged message or a later one, in all later rounds too. */
function* judgeRetained(history: History, { retained }: Observation): Iterable<Violation> {
  for (const [key, payload] of retained) {
    const message = messageOf(history, payload);
    if (message?.retain && keyOf(message) === key) continue;
    const isForeign = message !== undefined && !key.startsWith(`${message.from.tenant}/`);
    yield { rule: isForeign ? 'tenant' : 'damage', evidence: `${key} retains "${payload}"` };
  }
  const latest = new Map<string, Message>();
  for (const message of history.messages) {
    if (!message.retain || ['status', 'shared'].includes(rootOf(message)) || !isTaken(history, message))
      continue;
    if (message.qos > 0 || !roundAt(history, message.sentAt).hasGaps) latest.set(keyOf(message), message);
  }
  for (const [key, message] of latest) {
    const kept = messageOf(history, retained.get(key) ?? '');
    if (kept !== undefined && kept.sentAt >= message.sentAt) continue;
    const isUnconfirmed = kept?.acceptedAt === undefined || kept.isResent;
    const mayBeLate = mayReorderConnections(roundAt(history, message.sentAt));
    if (mayBeLate && kept && isUnconfirmed && kept.connection !== message.connection) continue;
    const evidence = `${kept ? describe(kept) : 'nothing'} is retained instead of ${describe(message)}`;
    yield { rule: 'retained', evidence };
  }
}

/** A topic that several clients share retains what a broker with one thread could have retained last. */
function* judgeSharedTopics(history: History, { retained }: Observation): Iterable<Violation> {
  // Release 0.8.0 can undo a will.
  if (history.rounds.at(-1)!.hasOldRelease) return;
  for (const message of sharedMessagesOf(history).filter(({ retain }) => retain)) {
    const kept = messageOf(history, retained.get(keyOf(message)) ?? '');
    if (kept !== undefined && !isBefore(history, kept, message)) continue;
    if (kept !== undefined && mayBeAcknowledgedLast(history, kept, message)) continue;
    const evidence = `${kept ? describe(kept) : 'nothing'} is retained instead of ${describe(message)}`;
    yield { rule: 'shared', evidence };
  }
}

/**
 * Returns whether a fault can have delayed `kept` behind `message` or its successor. Of two messages that are no statuses, a
 * topic keeps the one that is acknowledged last.
 */
function mayBeAcknowledgedLast(history: History, kept: Message, message: Message): boolean {
  if (isStatus(kept) || isCalm(history.rounds.at(-1)!)) return false;
  return history.messages
    .filter(one => one.retain && !isStatus(one) && keyOf(one) === keyOf(kept))
    .some(one => one.sentAt < (kept.acceptedAt ?? Infinity) && !isBefore(history, one, message));
}

/** Returns the messages and wills of the panels that must have taken effect in the last round. */
function sharedMessagesOf(history: History): Message[] {
  const round = history.rounds.at(-1)!;
  const sent = history.messages
    .filter(one => one.sentAt >= round.beganAt && rootOf(one) === 'shared' && !isWill(one))
    .filter(one => isTaken(history, one) && (one.qos > 0 || !round.hasGaps));
  const wills = history.panels.flatMap(({ profile, connections }) =>
    connections.flatMap(({ node, will, end, endedAt = 0 }, at) => {
      if (will === undefined || end === 'disconnect' || endedAt < (round.rewind?.to ?? round.beganAt))
        return [];
      // A will may yield to a newer connection of its client.
      const next = connections[at + 1];
      // A kill can interrupt a will, which nobody completes if its client returns or its only copy is lost.
      if (node === round.killedNode && (next !== undefined || mayLackWill(round, profile))) return [];
      if (round.hasGaps && hasUnansweredSuccessor(history, will)) return [];
      if (next !== undefined) return (will.seenAt ?? Infinity) < next.will!.sentAt ? will : [];
      // A stop defers or drops the unretained will of a clean session.
      const mayLack = mayLackWill(round, profile) || (round.defersWills && !will.retain);
      return mayLack && will.seenAt === undefined ? [] : will;
    }),
  );
  return [...sent, ...wills];
}

/** Returns whether a client sent another CONNECT before its will was seen. That can take effect without a CONNACK. */
function hasUnansweredSuccessor({ messages }: History, { from, sentAt, seenAt = 0 }: Message): boolean {
  return messages
    .filter(one => one.from === from && isWill(one) && one.connection.readyAt === undefined)
    .some(one => sentAt < one.sentAt && one.sentAt < seenAt);
}

/** The retained status of each device is true, and so is the last one that each subscriber has received. */
function* judgeStatuses(history: History, { retained, drops }: Observation): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  const truths = history.devices.flatMap(device => trueStatusOf(history, device) ?? []);
  const tell = (payload = '') => {
    const message = messageOf(history, payload);
    return message === undefined ? 'nothing' : `"${payload}" (${placeOf(message.connection)})`;
  };
  for (const truth of truths) {
    const kept = retained.get(keyOf(truth));
    if (wordOf(kept) !== wordOf(truth.payload))
      yield { rule: 'status', evidence: `${tell(kept)} is retained instead of ${describe(truth)}` };
  }
  if (round.hasOldRelease) return;
  const missed: Violation[] = [];
  for (const receiver of history.receivers.filter(({ roots }) => roots.includes('status'))) {
    const { profile, arrivals, connections } = receiver;
    const last = new Map(arrivals.map(arrival => [arrival.topic, arrival]));
    const arrived = new Set(arrivals.map(({ payload }) => payload));
    const hasReadRetained = !profile.isPersistent && connections.at(-1)!.readyAt! > round.beganAt;
    for (const truth of truths) {
      const seen = last.get(truth.topic);
      if (truth.from.tenant !== profile.tenant || wordOf(seen?.payload) === wordOf(truth.payload)) continue;
      const isNew = publishedAt(truth) >= round.beganAt;
      const isDue = (isNew && isStatusOwed(history, receiver, truth)) || hasReadRetained;
      // An older status must not follow the true one, even if the true one was not owed.
      const isOverwritten = (isNew ? arrived.has(truth.payload) : seen !== undefined) && !round.rewind;
      if (!isDue && !isOverwritten) continue;
      // A repeat for a connection that has ended needs a stored queue, and a node that keeps running.
      const hasLeftSince = isOverwritten && profile.isPersistent && seen!.at < connections.at(-1)!.readyAt!;
      if (hasLeftSince && (round.endsNode || !isStoredFor(profile, truth))) continue;
      const all = arrivals.filter(({ topic }) => topic === truth.topic).slice(-4);
      const got = all.map(({ payload, at }) => `${tell(payload)} at ${timeOf(at)}`).join(', ') || 'nothing';
      const evidence = `${nameOf(profile)} got ${got}, but the truth is ${describe(truth)}`;
      if (isOverwritten || isStoredFor(profile, truth)) yield { rule: 'last-status', evidence };
      else missed.push({ rule: 'last-status', evidence });
    }
  }
  if (missed.length > liveDropsOf(drops)) yield* missed;
}

/** Returns the message that tells a device's state, or undefined if the broker need not have published it. */
function trueStatusOf(history: History, { profile, connections }: Party): Message | undefined {
  const round = history.rounds.at(-1)!;
  // A will that becomes due again does not yield to a connection with another client id.
  const changesId = profile.hasAssignedId && !profile.isPersistent;
  if (changesId && connections.slice(0, -1).some(({ will }) => isWillOfLostNode(history, will!)))
    return undefined;
  const { end, online, will } = connections.at(-1)!;
  if (end === undefined) return online;
  return mayLackWill(round, profile) ? undefined : will;
}

/**
 * A subscriber that stays connected gets a status even across a gap, unless the node that had it was killed.
 */
function isStatusOwed(history: History, receiver: Receiver, status: Message): boolean {
  const { rewind, killedNode } = history.rounds.at(-1)!;
  const { seenAt = 0 } = status;
  // Like any message, a will that is published during a backup may be in some queues and not in others.
  if (rewind !== undefined && rewind.from < seenAt && seenAt < rewind.to) return false;
  if (isOwed(history, receiver, status)) return true;
  const { node, end } = status.connection;
  const isLostWithNode = node === killedNode && end === 'cut';
  // The will of a node that was given up is published before its client notices the end.
  const at = Math.min(publishedAt(status), status.seenAt ?? Infinity);
  return !isLostWithNode && isConnectedSince(receiver, at);
}

/** Returns whether a will belongs to a persistent device that an orderly stop has sent away, and that has not returned. */
function isInGrace({ rounds, devices }: History, { from, connection }: Message): boolean {
  const { defersWills, hasGaps, beganAt } = rounds.at(-1)!;
  if (!defersWills || hasGaps || !from.isPersistent || connection.end !== 'broker') return false;
  return connection.endedAt! > beganAt && devices.some(one => one.connections.at(-1) === connection);
}

function liveDropsOf(drops: Observation['drops']): number {
  return LIVE_DROPS.reduce((sum, reason) => sum + (drops[reason] ?? 0), 0);
}
