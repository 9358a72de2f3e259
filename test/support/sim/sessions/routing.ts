/** Scenarios and checkers for the routing of messages to the ranges of a split tenant, with shared groups. */
import { notesIn, readNote } from '../../../../src/storage/inbox/state/publisher-dedup.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { fail } from '../underlay/checkers.js';
import type { Client } from './client.js';
import {
  crash,
  crashInWriting,
  cutOff,
  type Fault,
  freezeStore,
  parts,
  startAgain,
  weather,
} from './faults.js';
import type { Publish } from './link.js';
import type { SessionScenario } from './scenarios.js';
import { Incarnation, type Sent } from './truth.js';
import type { SessionWorld } from './world.js';

/** Crashes or cuts off the leader of a range of sessions. */
const loseLeader: Fault = (world, forMs) => {
  const { random, stores } = world;
  const leaders = stores.filter(
    ({ node, replicas }) =>
      node.isUp && replicas.some(one => one.isLeader && one.descriptor?.service === SERVICE.SESSIONS),
  );
  if (leaders.length === 0) return;
  const store = random.pick(leaders);
  if (random.chance(0.4)) return cutOff(world, store, random.pick(['mute', 'deaf']), forMs / 3);
  store.crash();
  startAgain(world, store, random.between(1, 3000));
};

export const ROUTING_SCENARIOS: readonly SessionScenario[] = [
  {
    name: 'session-routing',
    about:
      'messages for shared groups and reused packet ids are ambushed in a split tenant, whose leaders die',
    faults: [loseLeader],
    everyMs: 5000,
    isBrief: true,
    hasAmbushes: true,
    hasGroups: true,
  },
  {
    name: 'session-routing-faults',
    about: 'shared groups in a split tenant, with crashes, pauses and cuts',
    faults: [loseLeader, crash, crashInWriting, freezeStore, parts, parts, weather],
    everyMs: 3000,
    isBrief: true,
    hasGroups: true,
  },
  {
    name: 'session-returns',
    about:
      'members of a shared group hang, leave and start anew, and nodes fail while their messages are handed over',
    faults: [loseLeader, crashInWriting, freezeStore, weather],
    everyMs: 8000,
    isBrief: true,
    hasGroups: true,
    hasTurnover: true,
  },
  {
    name: 'session-delays',
    about: 'delayed messages are ambushed when they are stored and when they are due, and their leaders die',
    faults: [loseLeader, loseLeader, crashInWriting, freezeStore, weather],
    everyMs: 5000,
    isBrief: true,
    hasAmbushes: true,
    hasGroups: true,
    hasDelays: true,
  },
];

/** The members lie between the ordinary clients, so that splits separate them. */
const GROUPS = [
  { share: '$share/g/', filters: ['t/+/0', 'will/+'], members: ['c1g', 'c3g', 'c7g'] },
  { share: '$oshare/h/', filters: ['t/+/0', 't/+/1'], members: ['c2h', 'c6h'] },
];
/** Only the first member of this group keeps its session and its subscriptions. */
const GROUP_WITH_TURNOVER = {
  share: '$share/k/',
  filters: ['t/+/0', 't/+/2'],
  members: ['c4k', 'c0k', 'c2k', 'c8k'],
};

/** A shared group, and what its members have received together. */
export class SharedGroup {
  readonly members: readonly string[];
  readonly filters: readonly string[];
  /** True once a member has returned a message, which may then arrive out of order, and at QoS 1 twice. */
  hasReturned = false;
  /** The group as one session, which must not miss a message. */
  readonly #whole: Incarnation;
  readonly #share: string;
  /** The member that got each PUBLISH, by its text and its publisher's connection. */
  readonly #receivers = new Map<string, string>();
  /** The number of the last message, by member, topic, QoS and the publisher's connection. */
  readonly #last = new Map<string, number>();

  constructor({ share, filters, members }: (typeof GROUPS)[number]) {
    this.members = members;
    this.filters = filters.map(filter => share + filter);
    this.#share = share;
    this.#whole = new Incarnation(`the group ${share}`);
  }

  static all(hasTurnover: boolean): SharedGroup[] {
    return (hasTurnover ? [GROUPS[1]!, GROUP_WITH_TURNOVER] : GROUPS).map(group => new SharedGroup(group));
  }

  /** Returns true for a member that hangs, unsubscribes, stays away and gives its session up. */
  isUnsteady(id: string): boolean {
    return this.#hasTurnover && id !== this.members[0];
  }

  get #hasTurnover(): boolean {
    return this.#share === GROUP_WITH_TURNOVER.share;
  }

  subscribed(filter: string, nowMs: number): void {
    this.#whole.asks(filter.slice(this.#share.length), 2, nowMs).sinceMs = nowMs;
  }

  receives(world: SessionWorld, member: Client, packet: Publish): void {
    const { text, qos, via, dup } = packet;
    const whole = this.#whole;
    const will = world.truth.wills.get(text);
    if (will !== undefined) return whole.receivesWill(will, qos);
    const sent = world.truth.sent.get(text)!;
    if (qos === 2 && whole.got.has(text)) fail(`${whole.client} gets ${text} twice at QoS 2`);
    whole.got.set(text, 1);
    if (this.hasReturned) return;
    const receiver = this.#receivers.get(`${text} ${via}`);
    if (receiver !== undefined && (receiver !== member.id || !dup))
      fail(`${receiver} and ${member.id} get ${text} from one PUBLISH`);
    if (receiver === undefined) this.#checkOrder(member, sent, via);
    this.#receivers.set(`${text} ${via}`, member.id);
    member.incarnation!.receivesCopy(sent, packet);
  }

  #checkOrder({ id }: Client, { text, topic, qos, number, delayMs }: Sent, via: number): void {
    if (delayMs > 0) return;
    const key = `${id} ${topic} ${qos} ${via}`;
    const last = this.#last.get(key) ?? 0;
    if (number < last) fail(`${id} gets ${text} behind number ${last}`);
    this.#last.set(key, number);
  }

  /** Describes a message that was acknowledged, or a will that was due, and that no member has got. */
  missing({ truth }: SessionWorld): string | undefined {
    // A QoS 2 message that may have been sent to a member ends with that member's session.
    const isOwed = ({ qos }: Sent) => qos === 1 || !this.#hasTurnover;
    const lost = this.#whole.missing(truth, isOwed) ?? this.#whole.missingWill(truth.wills);
    return lost && `${this.#whole.client} has not got ${lost.text}`;
  }
}

/** Describes a numbered QoS 2 note that a range still holds. In the end every one is released or swept. */
export function leftoverNote({ stores }: SessionWorld): string | undefined {
  for (const { node, replicas, disk } of stores)
    for (const { rangeId, descriptor } of replicas) {
      if (descriptor?.service !== SERVICE.SESSIONS) continue;
      if (notesIn(rangeId, disk).notes.some(note => readNote(note).number > 0))
        return `${node.label} keeps a QoS 2 note in range ${rangeId.toString(36)}`;
    }
  return undefined;
}
