import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { ambushPublisher } from './ambushes.js';
import { Link, type Packet, type Publish, type Will } from './link.js';
import { FATE, Incarnation, type LeftWill, matches, type Sent } from './truth.js';
import type { SessionWorld } from './world.js';

const THINK_MS = 400;
const CONNECT_MS_MAX = 20_000;
/** Without any answer to what it has asked a client gives its connection up. */
const PATIENCE_MS = 14_000;
/** So long after it was given up an attempt may still take the session. */
const GHOST_MS = 30_000;
const OPEN_MAX = 4;
/** Few, so that what is left of one is met again. */
const PACKET_IDS = 40;
const TOPICS = 3;
const WILL_DELAY_SECONDS = 5;
export const EXPIRY_SECONDS = 3600;
/** What a client comes back within, so that its session must be there. */
const SHORT_EXPIRY_SECONDS = 20;

/** A publication under way. */
interface Open {
  readonly id: number;
  readonly sent: Sent;
  /** QoS 2: PUBREC has come. */
  isReceived: boolean;
}

interface Attempt {
  readonly link: Link;
  readonly atMs: number;
  readonly patienceMs: number;
  readonly clean: boolean;
}

interface GivenUp {
  readonly atMs: number;
  readonly expiry: number;
  /** The will that would be kept for it. */
  readonly text: string | undefined;
}

interface Question {
  readonly atMs: number;
  readonly done: () => void;
}

/** A client with a session, which connects anywhere, and comes back whenever its connection breaks. */
export class Client {
  readonly id: string;
  /** Of its connection, once it is accepted. */
  link: Link | undefined;
  life: Incarnation | undefined;
  /** Until nothing is broken any more. */
  isAway = false;
  /** It leaves its connection for good. */
  #isLeaving = false;
  readonly #world: SessionWorld;
  readonly #random: SeededRandom;
  /** Once it has a subscription it says nothing any more by itself. */
  readonly #isListener: boolean;
  #trying: Attempt | undefined;
  /** It has asked for a new session, and does not know whether it has one. */
  #mustClean = true;
  #expiry = EXPIRY_SECONDS;
  /** Of all attempts since it was connected last, and of that. */
  #shortestExpiry = EXPIRY_SECONDS;
  #leftMs = 0;
  #open: Open[] = [];
  #lastId = 0;
  /** Packet ids of QoS 2 that are not released. */
  readonly #received = new Set<number>();
  readonly #questions = new Map<number, Question>();
  /** They may be answered in another order: one that finds much takes several pages. */
  readonly #looks = new Map<number, (texts: ReadonlyMap<string, string>) => void>();
  #lastLook = 0;
  /** A topic that has one message so far. */
  #only: string | undefined;
  /** One that has none, for all that is known: its value was refused. */
  #refused: Sent | undefined;
  #wills = 0;
  /** Of the connection at hand, and of the one before while its delay lasts. */
  #will: Will | undefined;
  #delayed: LeftWill | undefined;
  /** It comes if the client does not: left when things were broken. */
  #owed: LeftWill | undefined;
  /** Attempts to connect that may still take the session. */
  #givenUp: GivenUp[] = [];
  #hasLeft = false;
  #heardMs = 0;
  #connectedMs = 0;
  #connections = 0;
  /** What ranges have called its last connection. */
  #lastAttachment = 0;
  /** The session was its own until then, at least. */
  #ownMs = 0;

  constructor(world: SessionWorld, id: string) {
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

  /** Its will has to come if it goes, but not at once. */
  get hasLaterWill(): boolean {
    return this.link !== undefined && (this.#will?.delaySeconds ?? 0) > 0 && this.#ghosts.length === 0;
  }

  get isIdle(): boolean {
    return this.link !== undefined && this.#open.length + this.#questions.size === 0;
  }

  get #nowMs(): number {
    return this.#world.time.nowMs;
  }

  /** For a CONNACK, or for the acknowledgement of a message. */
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
      if (this.isAway && !this.#world.isCalm) return;
      this.isAway = false;
      if (this.#trying === undefined) this.#connect();
      else if (this.#nowMs - this.#trying.atMs > this.#trying.patienceMs) this.#trying.link.break();
      return;
    }
    const isWaiting = this.#open.length + this.#questions.size > 0;
    if (isWaiting && this.#nowMs - this.#heardMs > PATIENCE_MS) return link.break();
    if (!this.#world.isWorking || (this.#isListener && this.life!.isSubscribed)) return;
    if (this.#questions.size + OPEN_MAX >= PACKET_IDS) return;
    const draw = this.#random.fraction();
    if (draw < 0.6) this.#publish(link);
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
    if (!at.node.isUp) return;
    const link = new Link(this, at, this.#random);
    const clean = this.#mustClean || (!isCalm && this.#random.chance(0.03));
    if (clean) {
      this.life = undefined;
      this.#mustClean = true;
    }
    // A node that stood still takes a CONNECT for new that its client has given up: with a clean start that ends its session.
    const patienceMs = clean ? CONNECT_MS_MAX : this.#random.between(0, CONNECT_MS_MAX);
    this.#trying = { link, atMs: this.#nowMs, patienceMs, clean };
    this.#expiry = this.#world.isCalm || this.#random.chance(0.9) ? EXPIRY_SECONDS : SHORT_EXPIRY_SECONDS;
    this.#shortestExpiry = Math.min(this.#shortestExpiry, this.#expiry);
    const will = this.#random.chance(0.6) ? this.#newWill() : undefined;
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
    if (!isPresent && this.life !== undefined && isInTime)
      fail(`the session of ${this.id} is gone after ${awayMs.toFixed(0)} ms`);
    if (!isPresent || this.life === undefined) this.#begin();
    this.#mustClean = false;
    for (const { id, sent, isReceived } of this.#open)
      if (isReceived) link.up({ kind: 'pubrel', id });
      else this.#send(link, id, sent);
  }

  /** Ranges tell a former connection from a later one by its number alone. */
  #count({ at }: Link): void {
    this.#connections++;
    const sessions = [...at.ranges.inbox.memory.attached.values()];
    const number = sessions.find(({ clientId }) => clientId === this.id)?.lastAttachment;
    if (number === undefined) return;
    if (number <= this.#lastAttachment) fail(`connections of ${this.id} are numbered backwards`);
    this.#lastAttachment = number;
  }

  /** A new session: what was under way is given up. */
  #begin(): void {
    this.life = new Incarnation(this.id);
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

  /** It has not come back, as far as it knows. */
  #failed(): void {
    this.#trying = undefined;
    // Its session may have ended by then, and this attempt have begun another one.
    if (this.#shortestExpiry !== EXPIRY_SECONDS) this.#mustClean = true;
    const text = this.#will !== undefined && this.#will.delaySeconds > 0 ? this.#will.text : undefined;
    this.#givenUp.push({ atMs: this.#nowMs, expiry: this.#expiry, text });
    this.#mayBeReplaced(text);
    this.#mayStayAway();
  }

  /** By the will of an attempt that was given up, which may have taken the session. */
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
  }

  leaveForGood(): void {
    this.#isLeaving = true;
    this.link!.break();
  }

  /** In good order. */
  #leave(link: Link): void {
    if (this.#open.length > 0 || link.isBroken) return;
    link.up({ kind: 'disconnect' });
    this.#hasLeft = true;
    this.#world.time.after(3, () => link.break());
  }

  // -- What it asks --------------------------------------------------------------------------------------------

  #nextId(): number {
    do this.#lastId = (this.#lastId % PACKET_IDS) + 1;
    while (this.#open.some(({ id }) => id === this.#lastId) || this.#questions.has(this.#lastId));
    return this.#lastId;
  }

  #publish(link: Link): void {
    for (let left = 1 + this.#random.below(3); left > 0 && this.#open.length < OPEN_MAX; left--) {
      const isOnly = this.#random.chance(0.1);
      const topic = isOnly ? this.#onlyTopic() : `t/${this.id}/${this.#random.below(TOPICS)}`;
      const qos = this.#random.pick([1, 2]);
      const isRetained = isOnly || this.#random.chance(0.3);
      const sent = this.#world.truth.publish(topic, qos, isRetained, this.#nowMs);
      const id = this.#nextId();
      this.#open.push({ id, sent, isReceived: false });
      this.#send(link, id, sent);
    }
    if (this.#world.isAmbushed) ambushPublisher(this.#world, this);
  }

  /** Of these topics there are few messages, so that nothing later hides which of them is retained. */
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

  #send(link: Link, id: number, { qos, topic, text, retain }: Sent): void {
    link.up({ kind: 'publish', id, qos, topic, text, retain, via: this.#connections });
  }

  #ask(done: () => void): number {
    const id = this.#nextId();
    this.#questions.set(id, { atMs: this.#nowMs, done });
    return id;
  }

  #subscribe(link: Link): void {
    const life = this.life!;
    const { clients } = this.#world;
    const filter = this.#random.pick([
      `t/${this.#random.pick(clients).id}/#`,
      `t/+/${this.#random.below(TOPICS)}`,
      'will/+',
    ]);
    if (life.wanted.some(one => one.filter === filter && one.endedMs === Number.POSITIVE_INFINITY)) return;
    const qos = this.#random.pick([1, 2]);
    const wanted = life.asks(filter, qos, this.#nowMs);
    const id = this.#ask(() => {
      wanted.sinceMs = this.#nowMs;
      const { isCalm } = this.#world;
      this.#lookUp(link, filter, texts => {
        if (isCalm) wanted.retained = texts;
      });
    });
    link.up({ kind: 'subscribe', id, filter, qos });
  }

  #unsubscribe(link: Link): void {
    const held = this.life!.wanted.filter(({ sinceMs, endAskedMs }) => sinceMs < endAskedMs);
    if (held.length < 3) return;
    const wanted = this.#random.pick(held);
    if (wanted.endAskedMs !== Number.POSITIVE_INFINITY) return;
    wanted.endAskedMs = this.#nowMs;
    const id = this.#ask(() => {
      wanted.endedMs = this.#nowMs;
    });
    link.up({ kind: 'unsubscribe', id, filter: wanted.filter });
  }

  /** What is retained must be as new as what was acknowledged before the question, unless nodes do not hear each other. */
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

  // -- What it hears -------------------------------------------------------------------------------------------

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
