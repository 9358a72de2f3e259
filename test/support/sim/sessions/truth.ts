import { fail } from '../underlay/checkers.js';
import type { Publish } from './link.js';

/** One publication, however many times its client had to send it. */
export interface Sent {
  readonly text: string;
  readonly topic: string;
  /** The position of the message among those of its topic. */
  readonly number: number;
  readonly qos: number;
  readonly retain: boolean;
  readonly atMs: number;
  /** The delay that the publisher asks for, or 0. */
  readonly delayMs: number;
  /** The time at which the publisher received the acknowledgement. */
  ackedMs: number;
  /** The publisher has given the message up, so it may arrive at any time, or never. */
  isAbandoned: boolean;
  /** Until this time a copy may be in flight that was refused, or was sent on a connection that has ended. */
  underWayMs: number;
}

/** A node refuses a message after ten seconds without a majority, and stops proposing it. */
const COPY_MS = 12_000;
/** A node may have forwarded a message before it refused it. */
const PASSED_ON_MS = 2_000;
/** The clocks of two nodes differ by less than this. */
const SKEW_MS = 200;

/** Says whether a will must be published after its connection has ended. */
export const FATE = {
  /** Either outcome is allowed, because a fault was active or the will delay had almost passed. */
  OPEN: 0,
  NEVER: 1,
  /** The will must be published exactly once. */
  DUE: 2,
  /**
   * The will was left during a fault. It must be published once, or at least once if nodes of an older release take
   * part.
   */
  OWED: 3,
} as const;

export interface LeftWill {
  readonly text: string;
  readonly topic: string;
  /** The earliest time at which the will can be published. It is Infinity while the connection is open. */
  atMs: number;
  fate: number;
  /** The node has postponed the will for longer than its client stays away. */
  isPutOff?: true;
  /** The wills of the client's later connection attempts. One of them may be published instead of this will. */
  readonly heirs: string[];
}

interface Wanted {
  readonly filter: string;
  readonly qos: number;
  /** The times at which SUBSCRIBE was sent and SUBACK arrived, followed by the same for UNSUBSCRIBE. */
  readonly askedMs: number;
  sinceMs: number;
  endAskedMs: number;
  endedMs: number;
  /**
   * The retained messages at the time of subscribing, by topic. Undefined unless they were looked up while no fault was
   * active.
   */
  retained: ReadonlyMap<string, string> | undefined;
}

const NEVER = Number.POSITIVE_INFINITY;

/** One session of a client from its start to its end, with the messages that the client received in it. */
export class Incarnation {
  readonly client: string;
  readonly wanted: Wanted[] = [];
  readonly got = new Map<string, number>();
  readonly #last = new Map<string, number>();
  /** For each publisher, its newest connection from which a message has arrived. */
  readonly #newest = new Map<string, number>();
  readonly #copies = new Set<string>();

  constructor(client: string) {
    this.client = client;
  }

  asks(filter: string, qos: number, atMs: number): Wanted {
    const ends = { endAskedMs: NEVER, endedMs: NEVER };
    const wanted = { filter, qos, askedMs: atMs, sinceMs: NEVER, ...ends, retained: undefined };
    this.wanted.push(wanted);
    return wanted;
  }

  get isSubscribed(): boolean {
    return this.wanted.some(({ sinceMs, endAskedMs }) => sinceMs < endAskedMs);
  }

  /** Checks a message that the client treats as new. */
  receives(sent: Sent, qos: number, nowMs: number): void {
    const { text, topic, number } = sent;
    const count = (this.got.get(text) ?? 0) + 1;
    this.got.set(text, count);
    const fits = this.wanted.some(({ filter, endedMs }) => matches(filter, topic) && endedMs >= sent.atMs);
    if (!fits) fail(`${this.client} gets ${text}, which it has not asked for`);
    if (count > 1 && qos === 2) fail(`${this.client} gets ${text} twice at QoS 2`);
    if (nowMs < sent.atMs + sent.delayMs - SKEW_MS) fail(`${this.client} gets ${text} before it is due`);
    // The delay of a resent message begins anew.
    if (sent.delayMs > 0) return;
    // A resent message also reaches sessions that have subscribed since, and then arrives after later messages.
    if (count > 1 || sent.isAbandoned || !this.#wants(topic, sent.atMs, nowMs)) return;
    const last = this.#last.get(topic) ?? 0;
    if (number <= last) fail(`${this.client} gets ${text} behind number ${last}, at ${nowMs.toFixed(0)} ms`);
    this.#last.set(topic, number);
  }

  /**
   * Checks that each PUBLISH is queued once, even at QoS 1, and that a publisher's previous connection cannot overtake
   * its new one.
   */
  receivesCopy({ text, topic, delayMs }: Sent, { via, dup }: Publish): void {
    const publisher = topic.split('/')[1]!;
    const newest = this.#newest.get(publisher) ?? 0;
    const isKnown = this.#copies.has(`${text} ${via}`);
    if (isKnown && !dup) fail(`${this.client} gets ${text} twice from one PUBLISH`);
    if (via < newest && !isKnown && delayMs === 0)
      fail(`${this.client} gets ${text} from a former connection of ${publisher}`);
    this.#copies.add(`${text} ${via}`);
    this.#newest.set(publisher, Math.max(via, newest));
  }

  receivesWill({ text, fate }: LeftWill, qos: number): void {
    const count = (this.got.get(text) ?? 0) + 1;
    this.got.set(text, count);
    if (fate === FATE.NEVER) fail(`${this.client} gets ${text}, whose client has not gone for good`);
    if (count > 1 && qos === 2) fail(`${this.client} gets ${text} twice`);
  }

  /** Returns a will that was due and has not arrived. */
  missingWill(wills: ReadonlyMap<string, LeftWill>): LeftWill | undefined {
    for (const will of wills.values()) {
      const isDue = will.fate === FATE.DUE || will.fate === FATE.OWED;
      const hasCome = [will.text, ...will.heirs].some(
        text => this.got.has(text) || wills.get(text)!.isPutOff,
      );
      if (isDue && !hasCome && this.#wants(will.topic, will.atMs, NEVER)) return will;
    }
    return undefined;
  }

  #wants(topic: string, fromMs: number, untilMs: number): boolean {
    return this.wanted.some(
      ({ filter, sinceMs, endAskedMs }) =>
        matches(filter, topic) && sinceMs < fromMs && untilMs <= endAskedMs,
    );
  }

  /** Returns a message that was acknowledged while the session was subscribed, and has not arrived. */
  missing(truth: Truth, isOwed: (sent: Sent) => boolean = () => true): Sent | undefined {
    for (const sent of truth.sent.values()) {
      if (sent.ackedMs === NEVER || this.got.has(sent.text) || !isOwed(sent)) continue;
      if (this.#wants(sent.topic, sent.atMs, sent.delayMs === 0 ? sent.ackedMs : NEVER)) return sent;
      if (sent.retain && this.#hasMissed(sent, truth)) return sent;
    }
    return undefined;
  }

  /** A retained message must either be found when the subscription is made, or arrive through the subscription. */
  #hasMissed(sent: Sent, truth: Truth): boolean {
    return this.wanted.some(
      ({ filter, retained, endAskedMs }) =>
        retained !== undefined &&
        endAskedMs === NEVER &&
        matches(filter, sent.topic) &&
        !truth.mayHold(retained.get(sent.topic), sent),
    );
  }
}

export function matches(filter: string, topic: string): boolean {
  const [want, have] = [filter.split('/'), topic.split('/')];
  for (let at = 0; at < want.length; at++) {
    if (want[at] === '#') return true;
    if (want[at] !== '+' && want[at] !== have[at]) return false;
  }
  return want.length === have.length;
}

/** Records every published message by its text, and knows which ones must be retained. */
export class Truth {
  readonly sent = new Map<string, Sent>();
  /** The wills of all connections, open or ended. */
  readonly wills = new Map<string, LeftWill>();
  readonly #numbers = new Map<string, number>();

  publish(topic: string, qos: number, retain: boolean, atMs: number, delayMs = 0): Sent {
    const number = (this.#numbers.get(topic) ?? 0) + 1;
    this.#numbers.set(topic, number);
    const text = `${topic} ${number}`;
    const later = { ackedMs: NEVER, isAbandoned: false, underWayMs: 0 };
    const sent = { text, topic, number, qos, retain, atMs, delayMs, ...later };
    this.sent.set(text, sent);
    return sent;
  }

  /** Returns the last retained message of each topic that was acknowledged before `beforeMs`. */
  retained(beforeMs: number): ReadonlyMap<string, Sent> {
    const last = new Map<string, Sent>();
    for (const sent of this.sent.values())
      if (sent.retain && sent.ackedMs < beforeMs) last.set(sent.topic, sent);
    return last;
  }

  /** Records that the message's connection ended before an answer arrived. */
  leaves(sent: Sent, nowMs: number): void {
    sent.underWayMs = nowMs + COPY_MS;
  }

  /** Records that a node has refused the message. */
  isRefused(sent: Sent, nowMs: number): void {
    sent.isAbandoned = true;
    sent.underWayMs = Math.max(sent.underWayMs, nowMs + PASSED_ON_MS);
  }

  /**
   * A topic may hold `held` if no newer message was acknowledged, or if the newer one was sent while a copy of `held`
   * was in flight.
   */
  mayHold(held: string | undefined, newest: Sent): boolean {
    const sent = held === undefined ? undefined : this.sent.get(held);
    return sent !== undefined && (sent.number >= newest.number || newest.atMs < sent.underWayMs);
  }
}
