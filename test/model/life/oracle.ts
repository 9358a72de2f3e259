/**
 * Judges the last round of a history by docs/guarantees.md and docs/races.md. It is pure, and each exception that it makes
 * is one that those pages state.
 */
import {
  type Connection,
  type History,
  type Message,
  messageOf,
  type Observation,
  type Party,
  type Receiver,
  type Round,
} from './history.js';
import { describeFields, type Profile, SMALL_TENANT } from './plan.js';

/** A later event cannot repair these violations. The others may only mean that the traffic has not settled yet. */
const FINAL_RULES = ['tenant', 'damage', 'order', 'twice', 'session', 'false-will', 'early-will'] as const;

export interface Violation {
  readonly rule: (typeof FINAL_RULES)[number] | 'loss' | 'count' | 'retained' | 'status' | 'last-status';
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
    ...history.receivers.flatMap(one => [...judgeArrivals(history, one), ...judgeOrder(history, one)]),
    ...judgeSessions(history),
    ...judgeLosses(history, observation),
    ...judgeRetained(history, observation),
    ...judgeStatuses(history, observation),
  ];
}

function* judgeArrivals(history: History, { profile, roots, arrivals }: Receiver): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  const seen = new Set<Message>();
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
    if (isRetained) continue;
    if (connection.will === message) {
      if (isReadWhole(history, connection) && !round.hasGaps) yield broken('false-will');
      if (isInGrace(history, message) && at < round.beganAt + STOP_GRACE_MS) yield broken('early-will');
    } else if (rootOf(message) === 'data' && message.qos === 2 && profile.qos === 2) {
      const isOnce = from.isPersistent && profile.isPersistent && round.rewind === undefined;
      if (isOnce && seen.has(message)) yield broken('twice');
      seen.add(message);
    }
  }
}

/** The first copies of a topic's messages arrive in order. Each topic has one publisher and one QoS. */
function* judgeOrder(
  history: History,
  { profile, arrivals, connections, copiesRetained }: Receiver,
): Iterable<Violation> {
  const { beganAt, hasOldRelease } = history.rounds.at(-1)!;
  const seen = new Set<Message>();
  const newest = new Map<string, Message>();
  for (const { payload, isRetained, at } of arrivals) {
    const message = messageOf(history, payload);
    if (message === undefined || isRetained || rootOf(message) !== 'data' || seen.has(message)) continue;
    seen.add(message);
    if (message.sentAt < beganAt || isRewound(history, message)) continue;
    if (message.qos > 0 && message.acceptedAt === undefined) continue;
    if (copiesRetained && message.retain) continue;
    const isKept = isStoredFor(profile, message) && profile.tenant !== SMALL_TENANT;
    // The first attempt may have been dropped for this receiver, or have preceded its subscription.
    if (message.isResent && (!isKept || message.sentAt < connections[0]!.readyAt!)) continue;
    const newer = newest.get(message.topic);
    if (newer === undefined || newer.sentAt < message.sentAt) newest.set(message.topic, message);
    // Live messages of two connections keep their order only while the nodes answer within 750 ms.
    else if (isKept || newer.connection === message.connection || !(history.isCluster || hasOldRelease))
      yield {
        rule: 'order',
        evidence: `${nameOf(profile)} got ${describe(message)} at ${timeOf(at)}, after ${describe(newer)}`,
      };
  }
}

function* judgeSessions({ publishers, devices, receivers }: History): Iterable<Violation> {
  for (const { profile, connections } of [...publishers, ...devices, ...receivers]) {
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
  const live: Violation[] = [];
  let [overflowMin, overflowMax] = [0, 0];
  for (const receiver of history.receivers) {
    const { profile, arrivals } = receiver;
    const arrived = new Set(arrivals.map(({ payload }) => payload));
    for (const message of sent) {
      if (message.from.tenant !== profile.tenant) continue;
      const isMissing = !arrived.has(message.payload);
      const isLost = isMissing && isTaken(history, message) && isOwed(round, receiver, message);
      if (profile.tenant === SMALL_TENANT) {
        overflowMin += Number(isLost);
        overflowMax += Number(isMissing) + Number(message.isResent === true);
      } else if (isLost) {
        const loss = { rule: 'loss', evidence: `${nameOf(profile)} lacks ${describe(message)}` } as const;
        if (isStoredFor(profile, message)) yield loss;
        else live.push(loss);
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
    if (!message.retain || rootOf(message) === 'status' || !isTaken(history, message)) continue;
    if (message.qos > 0 || !roundAt(history, message.sentAt).hasGaps) latest.set(keyOf(message), message);
  }
  for (const [key, message] of latest) {
    const kept = messageOf(history, retained.get(key) ?? '');
    if (kept !== undefined && kept.sentAt >= message.sentAt) continue;
    // An unacknowledged message of an earlier connection can be late if its node needs more than 750 ms.
    const isUnconfirmed = kept?.acceptedAt === undefined || kept.isResent;
    if (history.isCluster && kept && isUnconfirmed && kept.connection !== message.connection) continue;
    const evidence = `${kept ? describe(kept) : 'nothing'} is retained instead of ${describe(message)}`;
    yield { rule: 'retained', evidence };
  }
}

/** The retained status of each device is true, and so is the last one that each subscriber has received. */
function* judgeStatuses(history: History, { retained, drops }: Observation): Iterable<Violation> {
  const round = history.rounds.at(-1)!;
  const truths = history.devices.flatMap(device => trueStatusOf(round, device) ?? []);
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
      const isDue = (isNew && isOwed(round, receiver, truth)) || (hasReadRetained && !round.hasGaps);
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
function trueStatusOf(round: Round, { profile, connections }: Party): Message | undefined {
  const { end, online, will } = connections.at(-1)!;
  if (end === undefined) return online;
  const isExcused = profile.isPersistent ? round.defersWills && !round.awaitsWills : round.losesCleanWills;
  return isExcused ? undefined : will;
}

/** Returns whether a will belongs to a persistent device that an orderly stop has sent away, and that has not returned. */
function isInGrace({ rounds, devices }: History, { from, connection }: Message): boolean {
  const { defersWills, hasGaps, beganAt } = rounds.at(-1)!;
  if (!defersWills || hasGaps || !from.isPersistent || connection.end !== 'broker') return false;
  return connection.endedAt! > beganAt && devices.some(one => one.connections.at(-1) === connection);
}

/** Returns whether the broker must have read all that was sent on a connection, up to its DISCONNECT. */
function isReadWhole(history: History, { end, endedAt }: Connection): boolean {
  if (end === undefined) return true;
  const { closesConnections, hasGaps } = roundAt(history, endedAt!);
  return end === 'disconnect' && !closesConnections && !hasGaps;
}

/** Returns whether the broker is responsible for a message. */
function isTaken(history: History, message: Message): boolean {
  if (isRewound(history, message)) return false;
  return message.qos > 0 ? message.acceptedAt !== undefined : isReadWhole(history, message.connection);
}

function isRewound(history: History, { sentAt, acceptedAt = Infinity }: Message): boolean {
  const { rewind } = roundAt(history, sentAt);
  return rewind !== undefined && sentAt < rewind.to && acceptedAt > rewind.from;
}

function isOwed(round: Round, { profile, connections }: Receiver, message: Message): boolean {
  if (isStoredFor(profile, message)) return connections[0]!.readyAt! < publishedAt(message);
  const { readyAt = Infinity, end } = connections.at(-1)!;
  return !round.hasGaps && end === undefined && readyAt < publishedAt(message);
}

function isStoredFor(receiver: Profile, message: Message): boolean {
  return receiver.isPersistent && receiver.qos > 0 && message.qos > 0;
}

function publishedAt(message: Message): number {
  return message.connection.will === message ? message.connection.endedAt! : message.sentAt;
}

function roundAt({ rounds }: History, at: number): Round {
  return rounds.findLast(({ beganAt }) => beganAt <= at)!;
}

function liveDropsOf(drops: Observation['drops']): number {
  return LIVE_DROPS.reduce((sum, reason) => sum + (drops[reason] ?? 0), 0);
}

const rootOf = ({ topic }: Message): string => topic.slice(0, topic.indexOf('/'));
const keyOf = ({ from, topic }: Message): string => `${from.tenant}/${topic}`;
const wordOf = (payload: string | undefined): string | undefined => payload?.split(' ')[0];

// -- Evidence ----------------------------------------------------------------------------------------------------

export function timeOf(at: number | undefined): string | undefined {
  return at === undefined ? undefined : new Date(at).toISOString().slice(14, 23);
}

function nameOf({ tenant, id, ...rest }: Profile): string {
  return `${tenant}/${id} [${describeFields(rest)}]`;
}

function placeOf({ node, readyAt, endedAt, end }: Connection): string {
  const until = end === undefined ? '' : ` to ${timeOf(endedAt)}, ended by ${end}`;
  return `on node ${node} from ${timeOf(readyAt) ?? 'a CONNECT without success'}${until}`;
}

function describe(message: Message): string {
  const { payload, topic, from, connection, sentAt, acceptedAt, isResent, isRefused } = message;
  const fate = describeFields({ sent: timeOf(sentAt), accepted: timeOf(acceptedAt), isResent, isRefused });
  return `"${payload}" (${topic}, ${fate}, by ${nameOf(from)} ${placeOf(connection)})`;
}
