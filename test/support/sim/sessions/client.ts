import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { ambushPublisher } from './ambushes.js';
import { Link, type Packet, type Publish, type Will } from './link.js';
import type { SharedGroup } from './routing.js';
import { FATE, Incarnation, type LeftWill, matches, type Sent } from './truth.js';
import type { SessionWorld } from './world.js';

const THINK_MS = 400;
const CONNECT_MS_MAX = 20_000;
/** A client closes its connection after waiting this long without any answer. */
const TIMEOUT_MS = 14_000;
/** An abandoned connection attempt may still take over the session for this long. */
const GHOST_MS = 30_000;
const OPEN_MAX = 4;
/** Clients use few packet ids, so that stale state of an id is soon met again. */
const PACKET_IDS = 40;
const TOPICS = 3;
const WILL_DELAY_SECONDS = 5;
const DELAY_MS = 2000;
export const EXPIRY_SECONDS = 3600;
/** A short session expiry. Without faults a client reconnects within it, so its session must still exist. */
const SHORT_EXPIRY_SECONDS = 20;

/** A publication in flight. */
interface Open {
  readonly id: number;
  readonly sent: Sent;
  /** QoS 2: PUBREC has come. */
  isReceived: boolean;
}

interface Attempt {
  readonly link: Link;
  readonly atMs: number;
  readonly timeoutMs: number;
  readonly clean: boolean;
}

interface GivenUp {
  readonly atMs: number;
  readonly expiry: number;
  /** The text of the delayed will that the cluster would keep for the attempt. */
  readonly text: string | undefined;
}

interface Question {
  readonly atMs: number;
  readonly done: () => void;
}

/** A client with a session, which connects anywhere, and comes back whenever its connection breaks. */
export class Client {
  readonly id: string;
  /** A member of a shared group only subscribes to its filters. */
  readonly group: SharedGroup | undefined;
  /** The client's connection, once the broker has accepted it. */
  link: Link | undefined;
  readonly abandoned = new Set<Link>();
  incarnation: Incarnation | undefined;
  /** True while the client stays disconnected until the faults have ended. */
  isAway = false;
  /** True if the client will not reconnect after its connection ends. */
  #isLeaving = false;
  readonly #world: SessionWorld;
  readonly #random: SeededRandom;
  /** A listener sends no more requests once it has a subscription. */
  readonly #isListener: boolean;
  #trying: Attempt | undefined;
  /** True if the client has asked for a clean start and does not know whether it took effect. */
  #mustClean = true;
  #expiry = EXPIRY_SECONDS;
  /** The shortest session expiry of the last connection and of all attempts since. */
  #shortestExpiry = EXPIRY_SECONDS;
  #leftMs = 0;
  #open: Open[] = [];
  #lastId = 0;
  /** Packet ids of QoS 2 that are not released. */
  readonly #received = new Set<number>();
  readonly #questions = new Map<number, Question>();
  /**
   * The open lookups of retained messages. They may finish out of order, because a large result takes several pages.
   */
  readonly #looks = new Map<number, (texts: ReadonlyMap<string, string>) => void>();
  #lastLook = 0;
  /** A topic that has one message so far. */
  #only: string | undefined;
  /** The refused message of a topic that, as far as the client knows, has no retained message. */
  #refused: Sent | undefined;
  #wills = 0;
  /** The will of the current connection, and below it the will of the previous connection while its delay runs. */
  #will: Will | undefined;
  #delayed: LeftWill | undefined;
  /** A will that was left during a fault. It must be published if the client does not return. */
  #owed: LeftWill | undefined;
  /** Attempts to connect that may still take the session. */
  #givenUp: GivenUp[] = [];
  #hasLeft = false;
  #heardMs = 0;
  #connectedMs = 0;
  #connections = 0;
  /** The attachment number that the ranges gave to the client's last connection. */
  #lastAttachment = 0;
  /** The client is known to have owned its session until this time. */
  #ownMs = 0;
  /** An unsteady member of a group answers no packet while it hangs, and does not connect before `#backMs`. */
  #isHanging = false;
  #backMs = 0;

  constructor(world: SessionWorld, id: string, group?: SharedGroup) {
    this.group = group;
    this.#world = world;
    this.id = id;
    this.#random = world.random.fork(id);
    this.#isListener = this.#random.chance(0.25);
  }

  start(): void {
    this.#later();
  }

  #later(): void {
    this.#world.time.after(this.#random.between(0, 2 * THINK_MS), () => {
      this.#think();
      this.#later();
    });
  }

  /** True if the client has a delayed will that must be published should the client leave now. */
  get hasLaterWill(): boolean {
    return this.link !== undefined && (this.#will?.delaySeconds ?? 0) > 0 && this.#ghosts.length === 0;
  }

  get isIdle(): boolean {
    return this.link !== undefined && this.#open.length + this.#questions.size === 0;
  }

  get #nowMs(): number {
    return this.#world.time.nowMs;
  }

  /** How long the client has waited for a CONNACK or for the acknowledgement of a message. */
  get #waitedMs(): number {
    if (this.link === undefined) return this.#nowMs - (this.#trying?.atMs ?? this.#nowMs);
    const oldest = this.#open.find(({ isReceived }) => !isReceived);
    return oldest === undefined ? 0 : this.#nowMs - Math.max(oldest.sent.atMs, this.#connectedMs);
  }

  #think(): void {
    const { link } = this;
    if (this.#waitedMs > this.#world.settings.waitMsMax)
      fail(`${this.id} has waited for ${this.#waitedMs.toFixed(0)} ms`);
    if (link === undefined) {
      if ((this.isAway || this.#nowMs < this.#backMs) && !this.#world.isCalm) return;
      this.isAway = false;
      if (this.#trying === undefined) this.#connect();
      else if (this.#nowMs - this.#trying.atMs > this.#trying.timeoutMs) this.#trying.link.break();
      return;
    }
    const isWaiting = this.#open.length + this.#questions.size > 0;
    if (isWaiting && this.#nowMs - this.#heardMs > TIMEOUT_MS) return link.break();
    if (this.group !== undefined) return this.#takePart(link, this.group);
    if (!this.#world.isWorking || (this.#isListener && this.incarnation!.isSubscribed)) return;
    if (this.#questions.size + OPEN_MAX >= PACKET_IDS) return;
    const draw = this.#random.fraction();
    if (draw < 0.12) this.#publishBatch(link);
    else if (draw < 0.6) this.#publish(link);
    else if (draw < 0.75) this.#subscribe(link);
    else if (draw < 0.8) this.#unsubscribe(link);
    else if (draw < 0.9) this.#look(link);
    else if (draw < 0.93) this.#leave(link);
    else if (draw < 0.95) link.break();
  }

  // -- Connections ---------------------------------------------------------------------------------------------

  #connect(): void {
    const { stores, isCalm } = this.#world;
    const at = this.#random.pick(stores);
    if (!at.node.isUp || !at.front.match.isReady) return;
    const link = new Link(this, at, this.#random);
    const isMember = this.group !== undefined;
    const mayClean = !isMember || this.group!.isUnsteady(this.id);
    const clean = mayClean && (this.#mustClean || (!isCalm && this.#random.chance(isMember ? 0.5 : 0.03)));
    if (clean) {
      this.incarnation = undefined;
      this.#mustClean = true;
    }
    // A node that was paused treats an abandoned CONNECT as new. With a clean start that would end the session, so the
    // client waits longest then.
    const timeoutMs = clean ? CONNECT_MS_MAX : this.#random.between(0, CONNECT_MS_MAX);
    this.#trying = { link, atMs: this.#nowMs, timeoutMs, clean };
    this.#expiry = isMember || isCalm || this.#random.chance(0.9) ? EXPIRY_SECONDS : SHORT_EXPIRY_SECONDS;
    this.#shortestExpiry = Math.min(this.#shortestExpiry, this.#expiry);
    const will = !isMember && this.#random.chance(0.6) ? this.#newWill() : undefined;
    this.#will = will;
    link.up({ kind: 'connect', clean, expiry: this.#expiry, ...(will === undefined ? {} : { will }) });
  }

  #newWill(): Will {
    const topic = `will/${this.id}`;
    const text = `${topic} ${++this.#wills}`;
    this.#world.truth.wills.set(text, {
      topic,
      text,
      atMs: Number.POSITIVE_INFINITY,
      fate: FATE.OPEN,
      heirs: [],
    });
    return {
      topic,
      text,
      retain: this.#random.chance(0.3),
      delaySeconds: this.#random.pick([0, WILL_DELAY_SECONDS]),
    };
  }

  #connected(link: Link, isPresent: boolean): void {
    const { clean } = this.#trying!;
    const words = `is connected to ${link.at.node.label}, ${clean ? 'clean, ' : ''}${isPresent ? 'as before' : 'anew'}`;
    this.#world.note(this.id, words);
    this.#trying = undefined;
    this.link = link;
    this.#count(link);
    this.#heardMs = this.#ownMs = this.#connectedMs = this.#nowMs;
    const isBackInTime = this.#nowMs - this.#leftMs < (WILL_DELAY_SECONDS - 1) * 1000;
    if (this.#delayed !== undefined && isBackInTime) this.#delayed.fate = FATE.NEVER;
    this.#delayed = this.#owed = undefined;
    if (isPresent && clean) fail(`${this.id} wants a new session and has an old one`);
    const awayMs = this.#nowMs - this.#leftMs;
    // A node that is cut off counts as gone sooner than its clients notice.
    const isInTime =
      this.#shortestExpiry === EXPIRY_SECONDS ||
      (this.#world.isCalm && awayMs < (SHORT_EXPIRY_SECONDS - 1) * 1000);
    this.#shortestExpiry = Math.min(this.#expiry, ...this.#ghosts.map(({ expiry }) => expiry));
    if (!isPresent && this.incarnation !== undefined && isInTime)
      fail(`the session of ${this.id} is gone after ${awayMs.toFixed(0)} ms`);
    if (!isPresent || this.incarnation === undefined) this.#begin();
    this.#mustClean = false;
    for (const { id, sent, isReceived } of this.#open)
      if (isReceived) link.up({ kind: 'pubrel', id });
      else this.#send(link, id, sent);
  }

  /**
   * Checks that attachment numbers rise, since ranges tell an earlier connection from a later one by the number alone.
   */
  #count({ at }: Link): void {
    this.#connections++;
    const sessions = [...at.ranges.inbox.attachments.connections];
    const number = sessions.findLast(({ clientId }) => clientId === this.id)?.lastAttachment;
    if (number === undefined) return;
    if (number <= this.#lastAttachment) fail(`connections of ${this.id} are numbered backwards`);
    this.#lastAttachment = number;
  }

  /** Starts a new session and abandons the publications in flight. */
  #begin(): void {
    this.incarnation = new Incarnation(this.id);
    this.#received.clear();
    for (const { sent } of this.#open) sent.isAbandoned = true;
    this.#open = [];
  }

  #leaveWill({ text, delaySeconds }: Will): void {
    const { truth, isCalm } = this.#world;
    const will = truth.wills.get(text)!;
    // A node that is cut off counts as gone before its clients notice.
    will.atMs = isCalm ? this.#nowMs : this.#ownMs;
    if (!isCalm) {
      if (!this.#hasLeft) this.#owed = will;
      for (const { text } of this.#ghosts) this.#mayBeReplaced(text);
      return this.#mayStayAway();
    }
    if (this.#hasLeft) will.fate = FATE.NEVER;
    else if (delaySeconds === 0) will.fate = FATE.DUE;
    else this.#delayed = will;
  }

  #mayStayAway(): void {
    const wants = this.#isLeaving || (this.#world.mayBeAway && this.#random.chance(0.5));
    this.#isLeaving = false;
    if (this.#owed === undefined || !wants) return;
    this.#world.note(this.id, 'stays away');
    this.isAway = true;
    this.#owed.fate = FATE.OWED;
  }

  get #ghosts(): readonly GivenUp[] {
    this.#givenUp = this.#givenUp.filter(({ atMs }) => this.#nowMs - atMs < GHOST_MS);
    return this.#givenUp;
  }

  /** Handles a connection attempt that failed, as far as the client can tell. */
  #failed(): void {
    this.#trying = undefined;
    // The session may have expired, and this attempt may have started another one.
    if (this.#shortestExpiry !== EXPIRY_SECONDS) this.#mustClean = true;
    const text = this.#will !== undefined && this.#will.delaySeconds > 0 ? this.#will.text : undefined;
    this.#givenUp.push({ atMs: this.#nowMs, expiry: this.#expiry, text });
    this.#mayBeReplaced(text);
    this.#mayStayAway();
  }

  /**
   * Records that the owed will may have been replaced by that of an abandoned attempt, which may have taken over the
   * session.
   */
  #mayBeReplaced(text: string | undefined): void {
    if (text === undefined) this.#owed = undefined;
    else this.#owed?.heirs.push(text);
  }

  #closed(): void {
    if (this.#will !== undefined) this.#leaveWill(this.#will);
    this.#will = undefined;
    this.#hasLeft = false;
    this.#world.note(this.id, `has lost its connection to ${this.link!.at.node.label}`);
    this.link = undefined;
    this.#leftMs = this.#nowMs;
    for (const { sent } of this.#open) this.#world.truth.leaves(sent, this.#nowMs);
    this.#questions.clear();
    this.#isHanging = false;
  }

  leaveForGood(): void {
    this.#isLeaving = true;
    this.link!.break();
  }

  /** Disconnects with a DISCONNECT packet. */
  #leave(link: Link): void {
    if (this.#open.length > 0 || link.isBroken) return;
    link.up({ kind: 'disconnect' });
    this.#hasLeft = true;
    this.#world.time.after(3, () => link.break());
  }

  // -- Requests -------------------------------------------------------------------------------------------------

  #nextId(): number {
    // The lowest free id meets a note that an earlier message has left, before the note is swept.
    if (this.#world.settings.hasGroups) this.#lastId = 0;
    do this.#lastId = (this.#lastId % PACKET_IDS) + 1;
    while (this.#open.some(({ id }) => id === this.#lastId) || this.#questions.has(this.#lastId));
    return this.#lastId;
  }

  #publish(link: Link): void {
    for (let left = 1 + this.#random.below(3); left > 0 && this.#open.length < OPEN_MAX; left--) {
      const isOnly = this.#random.chance(0.1);
      const topic = isOnly ? this.#onlyTopic() : `t/${this.id}/${this.#random.below(TOPICS)}`;
      const qos = this.#random.pick([1, 2]);
      const delayMs = this.#world.settings.hasDelays && !isOnly && topic.endsWith('/0') ? DELAY_MS : 0;
      const isRetained = isOnly || (delayMs === 0 && this.#random.chance(0.3));
      const sent = this.#world.truth.publish(topic, qos, isRetained, this.#nowMs, delayMs);
      const id = this.#nextId();
      this.#open.push({ id, sent, isReceived: false });
      this.#send(link, id, sent);
    }
    if (this.#world.isAmbushed) ambushPublisher(this.#world, this);
  }

  /** Fills the window with messages that the node can take as one batch. After a reconnect they are resent one by one. */
  #publishBatch(link: Link): void {
    // Topic 0 is left out, because its messages may be delayed ones.
    const draw = () => `t/${this.id}/${1 + this.#random.below(TOPICS - 1)}`;
    const messages: Publish[] = [];
    for (
      let topic = draw();
      this.#open.length < OPEN_MAX;
      topic = this.#random.chance(0.5) ? draw() : topic
    ) {
      const sent = this.#world.truth.publish(topic, 1, false, this.#nowMs, 0);
      const id = this.#nextId();
      this.#open.push({ id, sent, isReceived: false });
      messages.push({
        kind: 'publish',
        id,
        qos: 1,
        topic,
        text: sent.text,
        retain: false,
        via: this.#connections,
      });
    }
    if (messages.length > 0) link.up({ kind: 'batch', messages });
    if (this.#world.isAmbushed) ambushPublisher(this.#world, this);
  }

  /** Returns a topic that gets very few messages, so that no later message hides which one is retained. */
  #onlyTopic(): string {
    const refused = this.#refused;
    if (refused !== undefined && this.#nowMs > refused.underWayMs) {
      this.#refused = undefined;
      return refused.topic;
    }
    const former = this.#only;
    this.#only = former === undefined ? `only/${this.id}/${this.#world.truth.sent.size}` : undefined;
    return former ?? this.#only!;
  }

  #send(link: Link, id: number, { qos, topic: final, text, retain, delayMs }: Sent): void {
    const topic = delayMs === 0 ? final : `$delayed/${delayMs / 1000}/${final}`;
    link.up({ kind: 'publish', id, qos, topic, text, retain, via: this.#connections });
  }

  #ask(done: () => void): number {
    const id = this.#nextId();
    this.#questions.set(id, { atMs: this.#nowMs, done });
    return id;
  }

  #subscribe(link: Link): void {
    const incarnation = this.incarnation!;
    const { clients } = this.#world;
    const filter = this.#random.pick([
      `t/${this.#random.pick(clients).id}/#`,
      `t/+/${this.#random.below(TOPICS)}`,
      'will/+',
    ]);
    if (incarnation.wanted.some(one => one.filter === filter && one.endedMs === Number.POSITIVE_INFINITY))
      return;
    const qos = this.#random.pick([1, 2]);
    const wanted = incarnation.asks(filter, qos, this.#nowMs);
    const id = this.#ask(() => {
      wanted.sinceMs = this.#nowMs;
      const { isCalm } = this.#world;
      this.#lookUp(link, filter, texts => {
        if (isCalm) wanted.retained = texts;
      });
    });
    link.up({ kind: 'subscribe', id, filter, qos });
  }

  #takePart(link: Link, group: SharedGroup): void {
    const incarnation = this.incarnation!;
    const has = (filter: string) => incarnation.wanted.some(one => one.filter === filter);
    const filter = group.filters.find(one => !has(one));
    const isUnsteady = group.isUnsteady(this.id);
    if (this.#isHanging) return this.#hang(link, group);
    if (filter !== undefined && this.#questions.size === 0) {
      const id = this.#ask(() => {
        incarnation.asks(filter, 2, this.#nowMs);
        if (!isUnsteady) group.subscribed(filter, this.#nowMs);
      });
      link.up({ kind: 'subscribe', id, filter, qos: 2 });
    } else if (isUnsteady && this.#world.isInTrouble && this.#random.chance(0.3)) this.#isHanging = true;
    else if (this.#world.isWorking && this.#random.chance(0.1)) link.break();
  }

  /** Lets messages pile up, and then unsubscribes or leaves, perhaps for longer than its group waits. */
  #hang(link: Link, group: SharedGroup): void {
    const draw = this.#random.fraction();
    if (draw < 0.1) {
      this.incarnation!.wanted.length = 0;
      link.up({ kind: 'unsubscribe', id: this.#nextId(), filter: this.#random.pick(group.filters) });
    } else if (draw < 0.3 || !this.#world.isInTrouble) {
      this.#backMs = this.#nowMs + this.#random.pick([0, 0, 2000, 15_000]);
      link.break();
    }
  }

  #unsubscribe(link: Link): void {
    const held = this.incarnation!.wanted.filter(({ sinceMs, endAskedMs }) => sinceMs < endAskedMs);
    if (held.length < 3) return;
    const wanted = this.#random.pick(held);
    if (wanted.endAskedMs !== Number.POSITIVE_INFINITY) return;
    wanted.endAskedMs = this.#nowMs;
    const id = this.#ask(() => {
      wanted.endedMs = this.#nowMs;
    });
    link.up({ kind: 'unsubscribe', id, filter: wanted.filter });
  }

  /**
   * Looks up retained messages. Without faults, each must be at least as new as the last one acknowledged before the
   * lookup.
   */
  #look(link: Link): void {
    const { truth, isCalm } = this.#world;
    const filter = this.#random.pick([`t/+/${this.#random.below(TOPICS)}`, 'only/#']);
    const newest = truth.retained(this.#nowMs);
    this.#lookUp(link, filter, texts => {
      if (!isCalm) return;
      for (const [topic, sent] of newest)
        if (matches(filter, topic) && !truth.mayHold(texts.get(topic), sent))
          fail(`${this.id} finds ${texts.get(topic)} retained, and ${sent.text} was acknowledged before`);
    });
  }

  #lookUp(link: Link, filter: string, found: (texts: ReadonlyMap<string, string>) => void): void {
    const id = ++this.#lastLook;
    this.#looks.set(id, found);
    link.up({ kind: 'look', id, filter });
  }

  // -- Answers -------------------------------------------------------------------------------------------------

  packet(link: Link, packet: Packet): void {
    if (this.#trying?.link === link) {
      if (packet.kind === 'connack' && packet.ok) return this.#connected(link, packet.present);
      this.#failed();
      link.break();
      return;
    }
    if (this.link !== link) return;
    this.#heardMs = this.#nowMs;
    if (packet.kind === 'closed') {
      this.#looks.clear();
      return this.#closed();
    }
    // A hanging member processes QoS 2 messages without answering, so no other member may get them.
    if (this.#isHanging && !(packet.kind === 'publish' && packet.qos === 2)) return;
    if (packet.kind === 'publish') this.#receive(link, packet);
    else if (packet.kind === 'pubrel') {
      this.#received.delete(packet.id);
      link.up({ kind: 'pubcomp', id: packet.id });
    } else if (packet.kind === 'suback' || packet.kind === 'unsuback') {
      const question = this.#questions.get(packet.id);
      this.#ownMs = this.#nowMs;
      this.#questions.delete(packet.id);
      question?.done();
    } else if (packet.kind === 'found') this.#found(packet);
    else if (packet.kind === 'puback' || packet.kind === 'pubrec') this.#acknowledged(link, packet);
    else if (packet.kind === 'pubcomp') this.#open = this.#open.filter(({ id }) => id !== packet.id);
  }

  #found({ id, texts }: Extract<Packet, { kind: 'found' }>): void {
    this.#looks.get(id)?.(texts);
    this.#looks.delete(id);
  }

  #receive(link: Link, packet: Publish): void {
    const { id, qos } = packet;
    const isNew = qos === 1 || !this.#received.has(id);
    if (qos === 2) this.#received.add(id);
    if (isNew) this.#world.received(this, packet);
    if (this.#isHanging) return;
    link.up(qos === 1 ? { kind: 'puback', id, isRefused: false } : { kind: 'pubrec', id, isRefused: false });
  }

  #acknowledged(link: Link, { kind, id, isRefused }: Extract<Packet, { isRefused: boolean }>): void {
    const open = this.#open.find(one => one.id === id);
    if (open === undefined) return;
    if (isRefused) this.#goElsewhere(link, open.sent);
    else if (!open.isReceived) open.sent.ackedMs = this.#ownMs = this.#nowMs;
    open.isReceived = true;
    if (kind === 'pubrec' && !isRefused) link.up({ kind: 'pubrel', id });
    else this.#open = this.#open.filter(one => one !== open);
  }

  #goElsewhere(link: Link, sent: Sent): void {
    this.#world.truth.isRefused(sent, this.#nowMs);
    if (sent.topic.startsWith('only/')) this.#refused = sent;
    if (this.#random.chance(0.5)) link.break();
  }
}
