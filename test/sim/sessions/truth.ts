import { fail } from '../underlay/checkers.js';
import type { Publish } from './link.js';

/** One publication, whatever it took to bring it to the cluster. */
export interface Sent {
  readonly text: string;
  readonly topic: string;
  /** Of its topic: rising. */
  readonly number: number;
  readonly qos: number;
  readonly retain: boolean;
  readonly atMs: number;
  /** When its publisher was told that it is kept. */
  ackedMs: number;
  /** Its publisher has given it up: it may come at any time, or never. */
  isAbandoned: boolean;
  /** Until then a copy may be under way that was given to a connection which has ended, or was refused. */
  underWayMs: number;
}

/** A node refuses after ten seconds what has no majority, and brings it no more. */
const COPY_MS = 12_000;
/** What it has refused may have been passed on before. */
const PASSED_ON_MS = 2_000;

/** What the end of a connection makes of its will. */
export const FATE = {
  /** Nobody can say: something was broken then, or its time had nearly come. */
  OPEN: 0,
  NEVER: 1,
  /** Once. */
  DUE: 2,
  /** Once, or more often among nodes of a former release: something was broken then. */
  OWED: 3,
} as const;

export interface LeftWill {
  readonly text: string;
  readonly topic: string;
  /** It has not gone before; never, while the connection stands. */
  atMs: number;
  fate: number;
  /** For longer than its client stays away. */
  isPutOff?: true;
  /** Wills with which its client has tried to come back: one of them may stand for it. */
  readonly heirs: string[];
}

interface Wanted {
  readonly filter: string;
  readonly qos: number;
  /** SUBSCRIBE was sent, SUBACK has come; the same of the end. */
  readonly askedMs: number;
  sinceMs: number;
  endAskedMs: number;
  endedMs: number;
  /** What was retained when it was new, by topic; undefined if that was not looked up while all was well. */
  retained: ReadonlyMap<string, string> | undefined;
}

const NEVER = Number.POSITIVE_INFINITY;

/** A session from its beginning to its end, and what its client has had by it. */
export class Incarnation {
  readonly client: string;
  readonly wanted: Wanted[] = [];
  readonly got = new Map<string, number>();
  readonly #last = new Map<string, number>();
  /** By publisher, the newest of its connections that something has come from. */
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

  /** The client takes it for a new one. */
  receives(sent: Sent, qos: number, nowMs: number): void {
    const { text, topic, number } = sent;
    const count = (this.got.get(text) ?? 0) + 1;
    this.got.set(text, count);
    const fits = this.wanted.some(({ filter, endedMs }) => matches(filter, topic) && endedMs >= sent.atMs);
    if (!fits) fail(`${this.client} gets ${text}, which it has not asked for`);
    if (count > 1 && qos === 2) fail(`${this.client} gets ${text} twice at QoS 2`);
    // What is sent again comes to those also who have subscribed since, and then behind what was sent after it.
    if (count > 1 || sent.isAbandoned || !this.#wants(topic, sent.atMs, nowMs)) return;
    const last = this.#last.get(topic) ?? 0;
    if (number <= last) fail(`${this.client} gets ${text} behind number ${last}, at ${nowMs.toFixed(0)} ms`);
    this.#last.set(topic, number);
  }

  /** Each PUBLISH is queued once, at QoS 1 too; what a former connection of its publisher still sends is refused. */
  receivesCopy({ text, topic }: Sent, { via, dup }: Publish): void {
    const publisher = topic.split('/')[1]!;
    const newest = this.#newest.get(publisher) ?? 0;
    const isKnown = this.#copies.has(`${text} ${via}`);
    if (isKnown && !dup) fail(`${this.client} gets ${text} twice from one PUBLISH`);
    if (via < newest && !isKnown)
      fail(`${this.client} gets ${text} from a former connection of ${publisher}`);
    this.#copies.add(`${text} ${via}`);
    this.#newest.set(publisher, Math.max(via, newest));
  }

  receivesWill({ text, fate }: LeftWill, qos: number, isMixed: boolean): void {
    const count = (this.got.get(text) ?? 0) + 1;
    this.got.set(text, count);
    if (fate === FATE.NEVER) fail(`${this.client} gets ${text}, whose client has not gone for good`);
    if ((fate === FATE.DUE || !isMixed) && count > 1 && qos === 2) fail(`${this.client} gets ${text} twice`);
  }

  /** A will that was due and has not come. */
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

  /** What was acknowledged while the session wanted it, and has not come. */
  missing(truth: Truth): Sent | undefined {
    for (const sent of truth.sent.values()) {
      if (sent.ackedMs === NEVER || this.got.has(sent.text)) continue;
      if (this.#wants(sent.topic, sent.atMs, sent.ackedMs)) return sent;
      if (sent.retain && this.#hasMissed(sent, truth)) return sent;
    }
    return undefined;
  }

  /** What is retained was there when the subscription was new, or it comes by that: nothing falls between the two. */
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

/** All that was ever published, by its text, and what must be retained. */
export class Truth {
  readonly sent = new Map<string, Sent>();
  /** Of connections that have ended or will. */
  readonly wills = new Map<string, LeftWill>();
  readonly #numbers = new Map<string, number>();

  publish(topic: string, qos: number, retain: boolean, atMs: number): Sent {
    const number = (this.#numbers.get(topic) ?? 0) + 1;
    this.#numbers.set(topic, number);
    const text = `${topic} ${number}`;
    const later = { ackedMs: NEVER, isAbandoned: false, underWayMs: 0 };
    const sent = { text, topic, number, qos, retain, atMs, ...later };
    this.sent.set(text, sent);
    return sent;
  }

  /** The last message of each topic that was retained and acknowledged before. */
  retained(beforeMs: number): ReadonlyMap<string, Sent> {
    const last = new Map<string, Sent>();
    for (const sent of this.sent.values())
      if (sent.retain && sent.ackedMs < beforeMs) last.set(sent.topic, sent);
    return last;
  }

  /** Its connection has ended before an answer came. */
  leaves(sent: Sent, nowMs: number): void {
    sent.underWayMs = nowMs + COPY_MS;
  }

  /** A node has said that it does not keep it. */
  isRefused(sent: Sent, nowMs: number): void {
    sent.isAbandoned = true;
    sent.underWayMs = Math.max(sent.underWayMs, nowMs + PASSED_ON_MS);
  }

  /** Whether a topic may hold this: nothing newer was acknowledged, or that was sent when a copy of this was under way. */
  mayHold(held: string | undefined, newest: Sent): boolean {
    const sent = held === undefined ? undefined : this.sent.get(held);
    return sent !== undefined && (sent.number >= newest.number || newest.atMs < sent.underWayMs);
  }
}
