/**
 * Decides whether a history is one that the model allows.
 *
 * A message that races with changes of a subscription may be handled before, between or after them, but at one point: the
 * client must have received the copies that the model gives for the subscription as it was there, and retained copies only for
 * later SUBSCRIBEs. Each filter of each client has its own point, because a cluster promises no order between them.
 */
import {
  type Change,
  describeCopy,
  describeSent,
  type History,
  type Reading,
  type Received,
  type Sent,
} from './history.js';
import { CLIENTS } from './program.js';
import {
  answer,
  type Copy,
  keyOf,
  liveCopy,
  liveOutcomes,
  matches,
  matching,
  type Profile,
  product,
  retainedCopy,
  type Subscription,
  wantsRetained,
} from './server.js';
import { Timeline } from './timeline.js';

export interface Violation {
  readonly rule:
    | 'answer'
    | 'unknown'
    | 'missing'
    | 'surplus'
    | 'shared'
    | 'returned'
    | 'retained'
    | 'kept'
    | 'order'
    | 'protocol';
  readonly text: string;
}

/** A copy that a client may receive. */
interface Due extends Copy {
  readonly isOptional: boolean;
}

/** A SUBSCRIBE that asks for retained messages. `state` is the state that it leads to. */
interface Lookup {
  readonly change: Change;
  readonly state: number;
  readonly subscription: Subscription;
}

/** The point at which one filter meets a message. */
interface Placed {
  /** The subscription that gets the message live, if the filter has one at that point. */
  readonly subscription: Subscription | undefined;
  /** Whether a live copy may be lost afterwards, at QoS 0 and above. */
  readonly mayLose: readonly boolean[];
  /** The later SUBSCRIBEs to the filter that may find the message retained. */
  readonly found: readonly Lookup[];
}

/** One way in which a client's copies of a message can be explained, by the shared groups that chose this client. */
type Chosen = readonly string[];

type Moment = Pick<Sent, 'round' | 'sentAt'>;

export function check(history: History, profile: Profile): Violation[] {
  return [...new Checker(history, profile).violations()];
}

class Checker {
  private readonly history: History;
  private readonly profile: Profile;
  private readonly timelines: readonly Timeline[];

  constructor(history: History, profile: Profile) {
    this.history = history;
    this.profile = profile;
    this.timelines = CLIENTS.map(client => new Timeline(history, client, profile));
  }

  *violations(): Iterable<Violation> {
    const { sent, received, slowRounds } = this.history;
    for (const { client, payload, topic } of received)
      if (!sent.some(message => message.payload === payload && message.topic === topic))
        yield {
          rule: 'unknown',
          text: `${client} received "${payload}" on ${topic}, which was not published`,
        };
    const judged = sent.filter(({ payload, round }) => payload !== '' && !slowRounds.has(round));
    for (const message of judged) {
      yield* this.checkCopies(message);
      if (this.profile.returnsToGroups) yield* this.checkReturned(message);
    }
    for (const timeline of this.timelines) {
      yield* this.checkAnswers(timeline);
      yield* this.checkLastRetained(timeline);
      yield* this.checkOrder(timeline, judged);
    }
    for (const reading of this.history.readings) yield* this.checkKept(reading);
  }

  private *checkAnswers({ client, changes, states }: Timeline): Iterable<Violation> {
    for (const [at, { request, round, answer: got }] of changes.entries()) {
      const wanted = answer(states[at]!, request);
      if (got === undefined || got === wanted) continue;
      yield {
        rule: 'answer',
        text: `${client} got ${got} for ${request.kind} in round ${round}, not ${wanted}`,
      };
    }
  }

  // The copies of one message

  private *checkCopies(message: Sent): Iterable<Violation> {
    const choices: Chosen[][] = [];
    for (const timeline of this.timelines) {
      const copies = this.copiesOf(timeline, message);
      const outcomes = this.outcomes(timeline, message);
      const shared = this.sharedOutcomes(timeline, message);
      const chosen = shared
        .filter(({ due }) => outcomes.some(outcome => fits(copies, [...outcome, ...due])))
        .map(({ groups }) => groups);
      if (chosen.length === 0) {
        const allowed = shared.flatMap(({ due }) => outcomes.map(outcome => [...outcome, ...due]));
        return yield mismatch(timeline.client, message, copies, allowed);
      }
      choices.push(distinct(chosen));
    }
    const needed = this.groupsThatNeed(message);
    const isOneEach = (all: Chosen) =>
      new Set(all).size === all.length && needed.every(key => all.includes(key));
    if (product(choices).some(chosen => isOneEach(chosen.flat()))) return;
    const counts = this.timelines.map(each => `${each.client} ${this.copiesOf(each, message).length}`);
    const text = `${describeSent(message)} did not reach one member of each group; copies: ${counts.join(', ')}`;
    yield { rule: 'shared', text };
  }

  private copiesOf({ client }: Timeline, { payload }: Sent): Received[] {
    return this.history.received.filter(copy => copy.client === client && copy.payload === payload);
  }

  /** Returns the allowed lists of copies for the subscriptions that are not shared. */
  private outcomes(timeline: Timeline, message: Sent): Due[][] {
    const states = timeline.statesDuring(message);
    const lookups = this.lookups(timeline).filter(lookup => this.mayFind(lookup, message));
    const repeats = [...this.repeats(timeline, message, states), ...this.statusRepeats(timeline, message)];
    return this.placements(timeline, message, states, lookups).flatMap(placed => {
      const retained = placed
        .flatMap(({ found }) => found)
        .map(each => this.retainedDue(timeline, each, message));
      return this.liveDue(timeline, message, placed).map(live => [...live, ...retained, ...repeats]);
    });
  }

  /** Returns the copies of a status, or of a retained message at QoS 0, that correct the server's own disorder. */
  private statusRepeats(timeline: Timeline, message: Sent): Due[] {
    const isRepeated = message.isStatus || (message.retain && message.qos === 0);
    if (!isRepeated || !this.profile.repeatsStatuses) return [];
    const copies = this.copiesOf(timeline, message);
    const needed = copies.filter(
      copy =>
        this.corrects(copy, message, copiesPerStream(timeline, message, copy)) ||
        this.endsOvertaking(copy, message, copies),
    );
    // A repeat through a stored queue also reaches the session's other subscriptions, like any message.
    const isQueued =
      timeline.states.some(({ isPersistent }) => isPersistent) && needed.some(({ qos }) => qos > 0);
    const accompanies = (copy: Received) =>
      copy.qos > 0 &&
      copy === copies.findLast(other => isSameStream(other, copy)) &&
      !needed.some(other => isSameStream(other, copy));
    return [...needed, ...(isQueued ? copies.filter(accompanies) : [])].map(({ qos, retain, ids = [] }) => ({
      qos,
      retain,
      ids,
      isOptional: true,
    }));
  }

  /**
   * Returns whether a copy of a status follows an older retained message that came late, and no later message. One
   * at QoS 0 may follow any queued message that it has overtaken. Up to `copiesMax` adjacent copies count as one.
   */
  private corrects(copy: Received, status: Sent, copiesMax: number): boolean {
    const { received, sent } = this.history;
    const stream = received.filter(other => isSameStream(other, copy));
    const at = stream.indexOf(copy);
    const first = stream.findLastIndex((other, index) => index < at && other.payload !== copy.payload) + 1;
    let end = at + 1;
    while (stream[end]?.payload === copy.payload && !stream[end].retain) end++;
    const previous = stream[first - 1];
    if (previous === undefined || previous.at < status.sentAt || end - first > copiesMax) return false;
    // All deletions have the same payload, so a copy can have several sources.
    const olderSources = ({ topic, payload }: Received) =>
      sent.filter(one => one.topic === topic && one.payload === payload && !this.isBefore(status, one));
    const hasOvertaken =
      status.qos === 0 && stream.slice(0, first).some(one => one.qos > 0 && one.at > status.sentAt);
    if (hasOvertaken && olderSources(previous).length > 0) return true;
    return (
      status.isStatus &&
      olderSources(previous).some(({ retain }) => retain) &&
      stream.slice(0, at).every(other => olderSources(other).length > 0)
    );
  }

  /**
   * Returns whether the last copy of a message at QoS 0 follows a queued one that it has overtaken. The queued one may belong to
   * another subscription or to a shared group, and the copies for new subscriptions may lie between the two.
   */
  private endsOvertaking(copy: Received, message: Sent, copies: readonly Received[]): boolean {
    if (message.qos > 0 || copy !== copies.findLast(other => isSameStream(other, copy))) return false;
    const { received, sent } = this.history;
    const previous = received
      .slice(0, received.indexOf(copy))
      .filter(({ client, topic }) => client === copy.client && topic === copy.topic)
      .findLast(other => other.payload !== copy.payload || (!other.retain && isSameStream(other, copy)));
    if (previous === undefined || previous.qos === 0 || previous.at < message.sentAt) return false;
    const { topic, payload } = previous;
    return sent.some(one => one.topic === topic && one.payload === payload && !this.isBefore(message, one));
  }

  /** Returns all ways to give each filter of a client one of `states` as the point at which it meets the message. */
  private placements(timeline: Timeline, message: Sent, states: number[], lookups: Lookup[]): Placed[][] {
    const subscriptions = [
      ...states.flatMap(state => plainOf(timeline, state, message)),
      ...lookups.map(each => each.subscription),
    ];
    const choices = [...new Set(subscriptions.map(keyOf))].map(key => {
      const own = lookups.filter(({ subscription }) => keyOf(subscription) === key);
      const all = states.map(state => ({
        subscription: plainOf(timeline, state, message).find(each => keyOf(each) === key),
        mayLose: [0, 1].map(qos => timeline.mayLose(state, message.round, qos, this.profile.queuesQos0)),
        found: own.filter(
          each => each.state > state || (each.state > states[0]! && mayRepeat(timeline, each, message)),
        ),
      }));
      const resumed = own.filter(each => this.findsOnResume(timeline, each, message, states));
      const late = resumed.flatMap(each =>
        all.map(({ found }) => ({
          subscription: undefined,
          mayLose: [],
          found: [...new Set([each, ...found])],
        })),
      );
      return distinct([...all, ...late]);
    });
    return product(choices);
  }

  /**
   * An interrupted lookup continues when its session resumes. It then finds a later message that the client has missed at
   * QoS 0, unless No Local forbids that.
   */
  private findsOnResume(timeline: Timeline, lookup: Lookup, message: Sent, states: number[]): boolean {
    const { change, state, subscription } = lookup;
    if (subscription.qos === 0 || !timeline.states[state]!.isPersistent) return false;
    for (let round = change.round; round < message.round; round++)
      if (timeline.states[timeline.stateAfter(round)]!.isOnline) return false;
    const mayMiss =
      message.qos === 0 && states.some(at => timeline.mayLose(at, message.round, 0, this.profile.queuesQos0));
    const isOwn = subscription.noLocal && message.client === timeline.client;
    return mayMiss && !isOwn && timeline.closesAfter(state);
  }

  private liveDue(timeline: Timeline, message: Sent, placed: readonly Placed[]): Due[][] {
    const subscriptions = placed.flatMap(({ subscription }) => subscription ?? []);
    const isOptional = ({ qos }: Copy) =>
      !message.isCertain || placed.some(each => each.subscription && each.mayLose[Math.min(qos, 1)]);
    const during = timeline.statesDuring(message).flatMap(state => plainOf(timeline, state, message));
    const isStored =
      message.qos > 0 && timeline.statesDuring(message).some(at => timeline.states[at]!.isPersistent);
    const mustMerge = this.profile.mergesOverlaps && during.every(({ id }) => id === undefined);
    return liveOutcomes(subscriptions, message, mustMerge).map(copies =>
      copies.map(copy => ({
        ...copy,
        isOptional: isOptional(copy) || (isStored && copies.length > 1 && changesForm(copy, during)),
      })),
    );
  }

  /**
   * Returns the copies that may come in addition, because the message raced with the end of one subscription and the beginning
   * of another. A subscription ends with UNSUBSCRIBE or with its session, and at QoS 0 also with its connection.
   */
  private repeats(timeline: Timeline, message: Sent, states: number[]): Due[] {
    const changes = timeline.changes.slice(states[0], states.at(-1));
    return changes.flatMap(({ request: { kind } }, at) => {
      const isRenewed =
        kind === 'unsubscribe' && changes.slice(at).some(({ request }) => request.kind === 'subscribe');
      if (kind !== 'close' && !isRenewed) return [];
      const before = this.placements(timeline, message, states.slice(0, at + 1), []);
      const copies = before.flatMap(placed =>
        this.liveDue(timeline, { ...message, isCertain: true }, placed).flat(),
      );
      return distinct(
        copies.filter(copy => isRenewed || copy.isOptional).map(copy => ({ ...copy, isOptional: true })),
      );
    });
  }

  // Shared subscriptions

  /** Returns the copies that a client gets for each set of groups that may have chosen it. */
  private sharedOutcomes(timeline: Timeline, message: Sent): { groups: Chosen; due: Due[] }[] {
    const options = new Map<string, { groups: Chosen; due: Due[] }[]>();
    const isRerouted = message.qos > 0 && this.timelines.some(each => this.leavesAsMember(each, message));
    const during = timeline.statesDuring(message);
    // No marker follows a message that is handed on from a member that has left, so it may meet any later state.
    const states = isRerouted ? [...timeline.states.keys()].slice(during[0]) : during;
    for (const state of states)
      for (const subscription of sharedOf(timeline, state, message)) {
        const key = keyOf(subscription);
        const copy = liveCopy([subscription], message);
        const mayLose = timeline.mayLose(state, message.round, copy.qos) || this.staysAway(timeline, state);
        const isOptional = mayLose || timeline.unsubscribes(key, state, message.round);
        if (!options.has(key)) options.set(key, [{ groups: [], due: [] }]);
        options.get(key)!.push({ groups: [key], due: [{ ...copy, isOptional }] });
        // A member may receive a QoS 1 message and leave before it acknowledges. Then the group gets it again, perhaps
        // through a later session of the same client. So it does if the member unsubscribes on its next connection.
        const mayReturn = mayLose || timeline.unsubscribesAfterClose(key, state, message.round);
        if (!mayReturn || copy.qos !== 1) continue;
        const earlier = options.get(`${key} before`) ?? [{ groups: [], due: [] }];
        options.set(`${key} before`, [...earlier, { groups: [], due: [{ ...copy, isOptional }] }]);
      }
    return product([...options.values()].map(distinct)).map(way => ({
      groups: way.flatMap(({ groups }) => groups),
      due: way.flatMap(({ due }) => due),
    }));
  }

  private leavesAsMember(timeline: Timeline, message: Sent): boolean {
    return timeline
      .statesDuring(message)
      .some(state =>
        sharedOf(timeline, state, message).some(
          subscription =>
            timeline.mayLose(state, message.round, 1) ||
            timeline.unsubscribes(keyOf(subscription), state, message.round) ||
            this.staysAway(timeline, state),
        ),
      );
  }

  private staysAway({ states }: Timeline, state: number): boolean {
    return this.history.isLong && states.slice(state).some(({ isOnline }) => !isOnline);
  }

  /**
   * Checks that a QoS 1 message reaches each group that has one member from then to the end, whichever others leave.
   * A member that subscribes at QoS 0 may lose it.
   */
  private *checkReturned(message: Sent): Iterable<Violation> {
    if (message.qos !== 1 || !message.isCertain) return;
    const later = this.timelines.map(timeline => {
      const states = [...timeline.states.keys()].slice(timeline.statesDuring(message)[0]);
      return { timeline, byState: states.map(state => sharedOf(timeline, state, message)) };
    });
    for (const key of new Set(later.flatMap(({ byState }) => byState[0]!.map(keyOf)))) {
      const isOwn = (subscription: Subscription) => keyOf(subscription) === key;
      const members = later.filter(({ byState }) => byState.flat().some(isOwn));
      const isKept = members.some(({ byState }) => byState.every(all => all.some(isOwn)));
      const mayLose = members.some(({ byState }) => byState.flat().some(one => isOwn(one) && one.qos === 0));
      if (
        isKept &&
        !mayLose &&
        members.every(({ timeline }) => this.copiesOf(timeline, message).length === 0)
      )
        yield { rule: 'returned', text: `${describeSent(message)} was lost with a member of ${key}` };
    }
  }

  /** Returns the groups that must choose a member for a message, because one client was a member throughout. */
  private groupsThatNeed(message: Sent): string[] {
    if (!message.isCertain) return [];
    const keysIn = (timeline: Timeline, state: number) => sharedOf(timeline, state, message).map(keyOf);
    const needed = this.timelines.flatMap(timeline => {
      const states = timeline.statesDuring(message);
      return keysIn(timeline, states[0]!).filter(key =>
        states.every(at => keysIn(timeline, at).includes(key)),
      );
    });
    // Other nodes learn of a member's departure later, and a QoS 0 message that they send to it is not offered again.
    const hasLeft = (key: string) =>
      this.timelines.some(timeline => {
        const isMember = timeline.states
          .slice(0, timeline.stateAfter(message.round) + 1)
          .map(({ isOnline, subscriptions }) => isOnline && subscriptions.has(key));
        return isMember.some((was, at) => was && isMember[at + 1] === false);
      });
    return needed.filter(key => message.qos > 0 || !hasLeft(key));
  }

  /** Returns the number of copies that a client must have got as the only member of its groups. */
  private groupCopiesMin(timeline: Timeline, message: Sent): number {
    const mayLose = timeline.statesDuring(message).some(state => timeline.mayLose(state, message.round, 0));
    if (mayLose || this.history.slowRounds.has(message.round)) return 0;
    const others = this.timelines.filter(each => each !== timeline).flatMap(({ states }) => states);
    return this.groupsThatNeed(message).filter(key =>
      others.every(({ subscriptions }) => !subscriptions.has(key)),
    ).length;
  }

  // Retained messages

  private lookups({ changes, states }: Timeline): Lookup[] {
    return changes.flatMap((change, at) => {
      const subscription = wantsRetained(states[at]!, change.request, this.profile);
      return subscription === undefined ? [] : { change, state: at + 1, subscription };
    });
  }

  /** Returns the messages that may have changed the retained message of a topic up to the end of a round. */
  private writes(topic: string, round: number): Sent[] {
    return this.history.sent.filter(each => each.retain && each.topic === topic && each.round <= round);
  }

  /** Returns whether a message had certainly taken effect when a later request was sent. */
  private isDone(message: Sent, later: Moment): boolean {
    if (message.acknowledgedAt < later.sentAt) return true;
    return message.isCertain && message.round < later.round && !this.history.slowRounds.has(message.round);
  }

  /** Returns whether `write` had certainly been replaced when `later` was sent. */
  private isReplaced(write: Sent, later: Moment): boolean {
    return this.writes(write.topic, later.round).some(
      next => this.isBefore(write, next) && this.isDone(next, later),
    );
  }

  /** Returns whether `one` certainly took effect before `other`. */
  private isBefore(one: Sent, other: Sent): boolean {
    if (one.acknowledgedAt < other.sentAt) return true;
    if (this.history.slowRounds.has(one.round)) return false;
    // A will follows the messages of its connection and precedes those of the next, whatever their QoS.
    const isOrdered = one.isWill || other.isWill ? isSentBefore(one, other) : precedes(one, other);
    return isOrdered || one.round < other.round;
  }

  /** Checks that each topic retains a message that can have been its last one. */
  private *checkKept({ round, payloads }: Reading): Iterable<Violation> {
    if (this.history.slowRounds.has(round)) return;
    const end = { round: round + 1, sentAt: 0 };
    for (const topic of new Set([...this.history.sent.map(one => one.topic), ...payloads.keys()])) {
      const [writes, kept] = [this.writes(topic, round), payloads.get(topic) ?? ''];
      const last = writes.filter(write => !this.isReplaced(write, end));
      if (last.some(({ payload }) => payload === kept)) continue;
      if (kept === '' && !writes.some(write => this.isDone(write, end))) continue;
      const wanted = last.map(describeSent).join(' or ') || 'nothing';
      yield { rule: 'kept', text: `${topic} retains "${kept}" after round ${round}, instead of ${wanted}` };
    }
  }

  private mayFind({ change, subscription }: Lookup, message: Sent): boolean {
    if (!message.retain || !matches(subscription.filter, message.topic)) return false;
    return this.history.slowRounds.has(change.round) || !this.isReplaced(message, change);
  }

  /** Returns whether the client keeps a subscription, unchanged, until a retained message of this QoS must have arrived. */
  private awaits(timeline: Timeline, { change, state, subscription }: Lookup, qos: number): boolean {
    const key = keyOf(subscription);
    const later = timeline.states.slice(state, timeline.stateAfter(change.round) + 1);
    const isKept = later.every(
      ({ isOnline, subscriptions }) =>
        isOnline && subscriptions.get(key) === later[0]!.subscriptions.get(key),
    );
    return (
      isKept && !timeline.mayLose(state, change.round, qos) && !this.history.slowRounds.has(change.round)
    );
  }

  /** A retained copy is required if no other message can have been the retained one. A newer message may take its place. */
  private retainedDue(timeline: Timeline, lookup: Lookup, message: Sent): Due {
    const { change, subscription } = lookup;
    const copy = retainedCopy(subscription, message);
    const isOnly = this.writes(message.topic, change.round).every(
      other => other === message || this.isReplaced(other, change),
    );
    const isOwn = subscription.noLocal && message.client === timeline.client;
    const isRequired =
      isOnly &&
      !isOwn &&
      this.isDone(message, { ...change, sentAt: 0 }) &&
      this.awaits(timeline, lookup, copy.qos);
    return { ...copy, isOptional: !isRequired };
  }

  /** Checks that a new subscriber learns the last value of each topic, as a retained message or live. */
  private *checkLastRetained(timeline: Timeline): Iterable<Violation> {
    const { client } = timeline;
    const topics = new Set(this.history.sent.map(({ topic }) => topic));
    for (const lookup of this.lookups(timeline)) {
      const { change, subscription } = lookup;
      if (subscription.group !== undefined || !this.awaits(timeline, lookup, 0)) continue;
      const end = { round: change.round + 1, sentAt: 0 };
      for (const topic of topics) {
        const writes = this.writes(topic, change.round);
        if (!matches(subscription.filter, topic) || !writes.some(write => this.isDone(write, end))) continue;
        const last = writes.filter(write => !this.isReplaced(write, end));
        const isExcused = (write: Sent) =>
          write.payload === '' || (subscription.noLocal && write.client === client);
        const hasCopy = (write: Sent) =>
          this.copiesOf(timeline, write).length > this.groupCopiesMin(timeline, write);
        if (last.some(write => isExcused(write) || hasCopy(write))) continue;
        const wanted = last.map(describeSent).join(' or ');
        yield {
          rule: 'retained',
          text: `${client} subscribed in round ${change.round} and never got ${wanted}`,
        };
      }
    }
  }

  // Order

  /**
   * Checks that the messages of one publisher and QoS first arrive in the order in which they were sent. A copy with RETAIN
   * may come from a lookup, and is compared only with the messages of its topic.
   */
  private *checkOrder(timeline: Timeline, judged: readonly Sent[]): Iterable<Violation> {
    const last = new Map<string, Sent>();
    const seen = new Set<string>();
    // A retained message that waits in a stored queue when the connection ends may follow a newer one (docs/guarantees.md).
    const isInterrupted = this.lookups(timeline).some(({ state }) => timeline.closesAfter(state));
    for (const copy of this.history.received) {
      const message = judged.find(({ payload }) => payload === copy.payload);
      if (copy.client !== timeline.client || message === undefined) continue;
      // Copies through a group may be handed on, and a retained copy may follow newer messages that were not retained.
      if (timeline.states.some((_, state) => sharedOf(timeline, state, message).length > 0)) continue;
      if (seen.has(`${copy.payload} ${copy.qos}`)) continue;
      seen.add(`${copy.payload} ${copy.qos}`);
      for (const topic of copy.retain ? [message.topic] : [message.topic, '#']) {
        const stream = [message.client, topic, message.qos, copy.qos, timeline.epochOf(copy)].join();
        const newer = last.get(stream);
        if (newer === undefined || newer.sentAt < message.sentAt) last.set(stream, message);
        else if (precedes(message, newer) && (!copy.retain || (newer.retain && !isInterrupted))) {
          const text = `${copy.client} received ${describeSent(message)} after ${describeSent(newer)}`;
          yield { rule: 'order', text };
          break;
        }
      }
    }
  }
}

/** Returns whether two copies can have come on one topic through one subscription. */
function isSameStream(one: Received, other: Received): boolean {
  const hasSameIds = !one.ids || !other.ids || one.ids.join() === other.ids.join();
  return one.client === other.client && one.topic === other.topic && hasSameIds;
}

/** MQTT 3 shows no identifiers, so the copies for the subscriptions of a resumed MQTT 5 session look like one stream. */
function copiesPerStream(timeline: Timeline, message: Sent, { ids }: Received): number {
  if (ids !== undefined) return 1;
  const counts = timeline.statesDuring(message).map(state => {
    const subscriptions = plainOf(timeline, state, message);
    const identified = subscriptions.filter(({ id }) => id !== undefined).length;
    return identified + Number(identified < subscriptions.length);
  });
  return Math.max(1, ...counts);
}

/** Returns whether the server must handle `one` before `other`, which holds across the connections of a client. */
function precedes(one: Sent, other: Sent): boolean {
  return one.qos === other.qos && isSentBefore(one, other);
}

function isSentBefore(one: Sent, other: Sent): boolean {
  return one.client === other.client && one.sentAt < other.sentAt && !one.isResumed && !other.isResumed;
}

/**
 * Returns whether a subscription may get a message both live and retained. It may if the live copy was due before the SUBSCRIBE
 * and has only taken the new options, or if the connection ends while the retained copy waits in a stored queue.
 */
function mayRepeat(timeline: Timeline, { state, subscription }: Lookup, message: Sent): boolean {
  const sharesCopy = ({ filter, id }: Subscription) =>
    filter === subscription.filter || (id === undefined && subscription.id === undefined);
  return plainOf(timeline, state - 1, message).some(sharesCopy) || timeline.closesAfter(state);
}

/**
 * Returns whether a copy belongs to a filter that gains or loses its identifier while the message is under way. A persistent
 * session may then get only the copy of an overlapping filter (docs/internals/races.md).
 */
function changesForm({ ids }: Copy, during: readonly Subscription[]): boolean {
  const own = during.filter(({ id }) => id !== undefined && ids.includes(id));
  return own.some(({ filter }) =>
    during.some(other => other.filter === filter && other.id === undefined && other.qos > 0),
  );
}

function distinct<T>(items: readonly T[]): T[] {
  return [...new Map(items.map(item => [JSON.stringify(item), item])).values()];
}

function plainOf({ client, states }: Timeline, state: number, message: Sent): Subscription[] {
  return matching(states[state]!, client, message).filter(({ group }) => group === undefined);
}

function sharedOf({ client, states }: Timeline, state: number, message: Sent): Subscription[] {
  return matching(states[state]!, client, message).filter(({ group }) => group !== undefined);
}

/** Returns whether each copy can be paired with one of `due`, so that only optional ones are left. */
function fits(copies: readonly Received[], due: readonly Due[]): boolean {
  // A copy of MQTT 3 fits any identifiers, so it must not take the place of one that shows them.
  const [copy, ...rest] = copies.toSorted(
    (a, b) => Number(a.ids === undefined) - Number(b.ids === undefined),
  );
  if (copy === undefined) return due.every(({ isOptional }) => isOptional);
  const isSame = ({ qos, retain, ids }: Due) =>
    qos === copy.qos && retain === copy.retain && (copy.ids === undefined || copy.ids.join() === ids.join());
  const candidates = due.filter(isSame);
  const match = candidates.find(({ isOptional }) => !isOptional) ?? candidates[0];
  return match !== undefined && fits(rest, due.toSpliced(due.indexOf(match), 1));
}

function mismatch(client: string, message: Sent, copies: readonly Received[], outcomes: Due[][]): Violation {
  const list = (texts: string[]) => `[${texts.join(', ')}]`;
  const describeDue = (due: Due) => `${due.isOptional ? 'perhaps ' : ''}${describeCopy(due)}`;
  const allowed = [...new Set(outcomes.map(outcome => list(outcome.map(describeDue))))].join(' or ');
  const isPart = outcomes.some(outcome =>
    fits(
      copies,
      outcome.map(due => ({ ...due, isOptional: true })),
    ),
  );
  return {
    rule: isPart ? 'missing' : 'surplus',
    text: `${client} received ${describeSent(message)} as ${list(copies.map(describeCopy))}; the model allows ${allowed}`,
  };
}
