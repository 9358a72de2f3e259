/**
 * Judges the last round of a history. The rules in this file describe a broker without exceptions. Each deviation from
 * them is a violation, unless an entry of allowances.ts excuses it. The oracle is pure.
 */
import { ALLOWANCES } from './allowances.js';
import { Excuses, type Uses } from './deviations.js';
import { describe, nameOf, placeOf, timeOf } from './evidence.js';
import {
  connectionAt,
  isBefore,
  isOrderly,
  isOwed,
  isTaken,
  isWill,
  keyOf,
  publishedAt,
  rootOf,
  subscribedAt,
  wordOf,
} from './facts.js';
import {
  type Arrival,
  type History,
  type Message,
  messageOf,
  type Observation,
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

export interface Verdict {
  readonly violations: readonly Violation[];
  readonly uses: Uses;
}

const STOP_GRACE_MS = 60_000;

export function isFinal({ rule }: Violation): boolean {
  return FINAL_RULES.some(final => final === rule);
}

export function judge(history: History, observation: Observation, allowances = ALLOWANCES): Verdict {
  const excuses = new Excuses(allowances, history, observation);
  return { violations: [...new Oracle(history, observation, excuses).violations()], uses: excuses.uses };
}

class Oracle {
  private readonly excuses: Excuses;
  private readonly history: History;
  private readonly observation: Observation;
  private readonly round: Round;
  /** The messages and wills of the panels that must have taken effect in this round. */
  private readonly shared: readonly Message[];

  constructor(history: History, observation: Observation, excuses: Excuses) {
    this.history = history;
    this.observation = observation;
    this.round = history.rounds.at(-1)!;
    this.excuses = excuses;
    const wills = history.panels
      .flatMap(({ connections }) => connections)
      .filter(one => !isOrderly(one) && one.endedAt! >= this.round.beganAt)
      .flatMap(({ will }) => will ?? []);
    this.shared = [...this.sentBelow('shared').filter(isTaken), ...wills];
  }

  *violations(): Iterable<Violation> {
    for (const receiver of this.history.receivers) {
      yield* this.judgeArrivals(receiver);
      yield* this.judgeCopies(receiver);
      yield* this.judgeOrder(receiver);
      yield* this.judgeLosses(receiver);
    }
    yield* this.judgeSessions();
    yield* this.judgeCount();
    yield* this.judgeRetained();
    yield* this.judgeSharedTopics();
    yield* this.judgeStatuses();
  }

  /** Returns the messages that clients have published in this round below a first level of topics. */
  private sentBelow(root: string): Message[] {
    const { beganAt } = this.round;
    return this.history.messages.filter(one => one.sentAt >= beganAt && rootOf(one) === root && !isWill(one));
  }

  private retainedOn(message: Message): Message | undefined {
    return messageOf(this.history, this.observation.retained.get(keyOf(message)) ?? '');
  }

  /** Each arrival is an intact message of the receiver's tenant. A will follows only a connection that has broken. */
  private *judgeArrivals({ profile, roots, arrivals }: Receiver): Iterable<Violation> {
    for (const { topic, payload, at, isRetained, hasProperties, hasIdentifier } of arrivals) {
      const message = messageOf(this.history, payload);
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
      if (isOrderly(connection) && !this.excuses.cover('falseWill', { message })) yield broken('false-will');
      if (this.isInGrace(message) && at < this.round.beganAt + STOP_GRACE_MS) yield broken('early-will');
    }
  }

  /** Returns whether a will belongs to a persistent device that an orderly stop has sent away, and that has not returned. */
  private isInGrace({ from, connection }: Message): boolean {
    const { defersWills, hasOutage, beganAt } = this.round;
    if (!defersWills || hasOutage || !from.isPersistent || connection.end !== 'broker') return false;
    return (
      connection.endedAt! > beganAt && this.history.devices.some(one => one.connections.at(-1) === connection)
    );
  }

  /** A message arrives once, apart from the retained copies that each SUBSCRIBE asks for. */
  private *judgeCopies(receiver: Receiver): Iterable<Violation> {
    const { profile, arrivals, earlierArrivals = [] } = receiver;
    const byTopic = new Map<string, Arrival[]>();
    const copies = new Map<Message, Arrival>();
    for (const [index, arrival] of [...earlierArrivals, ...arrivals].entries()) {
      const message = messageOf(this.history, arrival.payload);
      if (message === undefined) continue;
      if (!byTopic.has(message.topic)) byTopic.set(message.topic, []);
      const [before, previous] = [byTopic.get(message.topic)!, copies.get(message)];
      const isRepeat = previous !== undefined && !arrival.isRetained && index >= earlierArrivals.length;
      if (isRepeat && !this.excuses.cover('twice', { receiver, message, previous, arrival, before })) {
        const last = before.slice(-4).map(({ payload }) => describe(messageOf(this.history, payload)!));
        const when = `at ${timeOf(previous.at)} and, behind ${last.join(', ')}, at ${timeOf(arrival.at)}`;
        const place = placeOf(connectionAt(receiver, arrival.at));
        yield { rule: 'twice', evidence: `${nameOf(profile)} ${place} got ${describe(message)} ${when}` };
      }
      before.push(arrival);
      if (!arrival.isRetained) copies.set(message, arrival);
    }
  }

  /**
   * The first copies of a topic's messages arrive in order. Each topic has one publisher and one QoS. A subscription that begins
   * between two messages gets the later one first, and the earlier one only if its publisher resends it.
   */
  private *judgeOrder(receiver: Receiver): Iterable<Violation> {
    const seen = new Set<Message>();
    /** The messages that have arrived on each topic, in the order in which they were sent. */
    const byTopic = new Map<string, Message[]>();
    for (const { payload, isRetained, at } of receiver.arrivals) {
      const message = messageOf(this.history, payload);
      if (message === undefined || isRetained || rootOf(message) !== 'data' || seen.has(message)) continue;
      seen.add(message);
      if (message.sentAt < this.round.beganAt) continue;
      if (message.isResent && message.sentAt < subscribedAt(this.history, receiver, message, at)) continue;
      if (!byTopic.has(message.topic)) byTopic.set(message.topic, []);
      const arrived = byTopic.get(message.topic)!;
      const place = arrived.findLastIndex(({ sentAt }) => sentAt < message.sentAt) + 1;
      const newer = arrived
        .slice(place)
        .find(newer => !this.excuses.cover('order', { receiver, message, at, newer }));
      arrived.splice(place, 0, message);
      if (newer === undefined) continue;
      const evidence = `${nameOf(receiver.profile)} got ${describe(message)} at ${timeOf(at)}, after ${describe(newer)}`;
      yield { rule: 'order', evidence };
    }
  }

  /** Each message that is owed to a receiver has arrived. */
  private *judgeLosses(receiver: Receiver): Iterable<Violation> {
    const { history, excuses } = this;
    const { profile, arrivals, roots } = receiver;
    const arrived = new Set(arrivals.map(({ payload }) => payload));
    const taken = this.sentBelow('data').filter(isTaken);
    for (const message of roots.includes('shared') ? [...taken, ...this.shared] : taken) {
      if (message.from.tenant !== profile.tenant || arrived.has(message.payload)) continue;
      if (!isOwed(history, receiver, message)) continue;
      if (excuses.cover('noEffect', { message }) || excuses.cover('loss', { receiver, message })) continue;
      yield { rule: 'loss', evidence: `${nameOf(profile)} lacks ${describe(message)}` };
    }
  }

  private *judgeSessions(): Iterable<Violation> {
    const { publishers, devices, panels, receivers } = this.history;
    for (const { profile, connections } of [...publishers, ...devices, ...panels, ...receivers]) {
      // MQTT 3.1 has no Session Present.
      if (profile.version === 3) continue;
      const wrong = connections.slice(1).find(one => one.isSessionPresent !== profile.isPersistent);
      if (wrong === undefined) continue;
      const evidence = `${nameOf(profile)} got Session Present ${wrong.isSessionPresent} ${placeOf(wrong)}`;
      yield { rule: 'session', evidence };
    }
  }

  /** The nodes count no more drops of full queues than there were attempts that these queues can have refused. */
  private *judgeCount(): Iterable<Violation> {
    const sent = this.sentBelow('data').filter(({ from }) => from.tenant === SMALL_TENANT);
    let missed = 0;
    for (const { profile, arrivals } of this.history.receivers) {
      if (profile.tenant !== SMALL_TENANT) continue;
      const arrived = new Set(arrivals.map(({ payload }) => payload));
      for (const { payload, isResent } of sent)
        missed += Number(!arrived.has(payload)) + Number(isResent === true);
    }
    const counted = this.observation.drops.reduce((sum, { queue_full = 0 }) => sum + queue_full, 0);
    if (counted > missed && !this.excuses.cover('count', {}))
      yield {
        rule: 'count',
        evidence: `full queues have missed ${missed} messages at most, but ${counted} are counted`,
      };
  }

  /** A topic of one publisher retains its last message, in all later rounds too. */
  private *judgeRetained(): Iterable<Violation> {
    const { history, excuses } = this;
    for (const [key, payload] of this.observation.retained) {
      const message = messageOf(history, payload);
      if (message?.retain && keyOf(message) === key) continue;
      const isForeign = message !== undefined && !key.startsWith(`${message.from.tenant}/`);
      yield { rule: isForeign ? 'tenant' : 'damage', evidence: `${key} retains "${payload}"` };
    }
    const wrongKeys = new Set<string>();
    for (const message of history.messages.toReversed()) {
      if (!message.retain || ['status', 'shared'].includes(rootOf(message)) || !isTaken(message)) continue;
      const kept = this.retainedOn(message);
      if (wrongKeys.has(keyOf(message)) || (kept !== undefined && kept.sentAt >= message.sentAt)) continue;
      if (excuses.cover('noEffect', { message }) || excuses.cover('retained', { message, kept })) continue;
      wrongKeys.add(keyOf(message));
      yield { rule: 'retained', evidence: describeRetained(kept, message) };
    }
  }

  /** A topic that several clients share retains what a broker with one thread could have retained last. */
  private *judgeSharedTopics(): Iterable<Violation> {
    const { history, excuses } = this;
    for (const message of this.shared.filter(({ retain }) => retain)) {
      const kept = this.retainedOn(message);
      if (kept !== undefined && !isBefore(history, kept, message)) continue;
      if (excuses.cover('noEffect', { message }) || excuses.cover('retained', { message, kept })) continue;
      yield { rule: 'shared', evidence: describeRetained(kept, message) };
    }
  }

  /** The retained status of each device is true, and so is the last one that each subscriber has received. */
  private *judgeStatuses(): Iterable<Violation> {
    const { history, excuses } = this;
    const truths = history.devices.flatMap(({ connections }) => {
      const { end, online, will } = connections.at(-1)!;
      return (end === undefined ? online : will) ?? [];
    });
    for (const message of truths) {
      const kept = this.retainedOn(message);
      if (wordOf(kept?.payload) === wordOf(message.payload)) continue;
      if (excuses.cover('noEffect', { message }) || excuses.cover('status', { message, kept })) continue;
      yield { rule: 'status', evidence: describeRetained(kept, message) };
    }
    for (const receiver of history.receivers.filter(({ roots }) => roots.includes('status')))
      yield* this.judgeLastStatuses(receiver, truths);
  }

  private *judgeLastStatuses(receiver: Receiver, truths: readonly Message[]): Iterable<Violation> {
    const { history, round, excuses } = this;
    const { profile, arrivals, connections } = receiver;
    const lastByTopic = new Map(arrivals.map(arrival => [arrival.topic, arrival]));
    const arrived = new Set(arrivals.map(({ payload }) => payload));
    const hasReadRetained = !profile.isPersistent && connections.at(-1)!.readyAt! > round.beganAt;
    for (const message of truths) {
      const last = lastByTopic.get(message.topic);
      if (message.from.tenant !== profile.tenant || wordOf(last?.payload) === wordOf(message.payload))
        continue;
      const isNew = publishedAt(message) >= round.beganAt;
      const isDue = isNew && isOwed(history, receiver, message);
      // An older status must not follow the true one, even if the true one was not owed.
      const isOverwritten = isNew ? arrived.has(message.payload) : last !== undefined;
      if (!isDue && !isOverwritten && !hasReadRetained) continue;
      if (excuses.cover('noEffect', { message })) continue;
      const kept = messageOf(history, last?.payload ?? '');
      if (excuses.cover('status', { message, kept })) continue;
      if (!hasReadRetained) {
        const isExcused = isOverwritten
          ? excuses.cover('staleStatus', { receiver, message, last: last! })
          : excuses.cover('missedStatus', { receiver, message });
        if (isExcused) continue;
      }
      const all = arrivals.filter(({ topic }) => topic === message.topic).slice(-4);
      const got = all.map(({ payload, at }) => `"${payload}" at ${timeOf(at)}`).join(', ') || 'nothing';
      yield {
        rule: 'last-status',
        evidence: `${nameOf(profile)} got ${got}, but the truth is ${describe(message)}`,
      };
    }
  }
}

function describeRetained(kept: Message | undefined, wanted: Message): string {
  return `${kept ? describe(kept) : 'nothing'} is retained instead of ${describe(wanted)}`;
}
