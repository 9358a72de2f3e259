import { NO_BYTES } from '../base/bytes.js';
import {
  ANSWER,
  type Batch,
  decodeAnswer,
  decodeBatch,
  encodeAnswer,
  encodeBatch,
  NOTE,
  NOTE_VERSION,
  type Note,
} from './notes.js';

/** A host that takes notes. `level`: the newest version of batches that it reads. */
export interface NotedHost {
  readonly id: number;
  readonly level: number;
  /** It publishes the wills that it is told, should the teller die. */
  readonly takesWills: boolean;
}

/**
 * Has a batch brought to a host. `done` is called once, later, with the host's answer, or with undefined when none came
 * within about a second; the batch may have arrived all the same, or may yet.
 */
export type Post = (host: number, batch: Uint8Array, done: (answer: Uint8Array | undefined) => void) => void;

export interface MailEvents {
  /** What another host says of its connections; `more` is a time of this host's clock. */
  onTold(origin: Origin, note: Note): void;
  /** What it says to this one about its own, or asks for; in no order. */
  onAnswered(host: number, note: Note): void;
  /** Whatever this host has said is void, for it is gone or begins anew. */
  onOriginOver(origin: Origin): void;
  /** What is told over it comes first. */
  onLinkBegun(link: Link): void;
  /**
   * A link ended, or another one takes its place: what was told over it counts for nothing. `unsure`: what may not have arrived;
   * `unsent`: what has not.
   */
  onLinkOver(link: Link, unsure: readonly Note[], unsent: readonly Note[]): void;
}

const NOTES_A_BATCH_MAX = 1_000;
/** Of wills; a single one may be longer. */
const BATCH_BYTES_MAX = 262_144;
/** Beyond, the link begins anew: the state of now is less than all that led to it. */
const NOTES_WAITING_MAX = 65_536;
/** Whoever tells without need stops here. */
const NOTES_WAITING_MANY = 4_096;
const RETRY_MS = 50;
const RETRY_MS_MAX = 1_000;
/** Without a word for so long, a host is not waited for. */
const SILENCE_MS = 1_000;
/** By how much the clocks of two hosts may drift apart: a five-hundredth of a percent is what quartz does. */
const DRIFT = 0.0002;

/** What this host tells another one, in order. One that ended stays as an object: who was told over it sees that. */
export class Link {
  readonly host: number;
  readonly level: number;
  readonly epoch: number;
  isOver = false;
  waiting: Note[] = [];
  /** Sent and not answered; sent again until it is. */
  underWay: Note[] | null = null;
  isPosted = false;
  serial = 0;
  postedMs = 0;
  /** The last batch that has an answer, and the one whose answer is wanted in any case. */
  answered = 0;
  asked = 1;
  retryAtMs = 0;
  failures = 0;

  constructor(host: number, level: number, epoch: number) {
    this.host = host;
    this.level = level;
    this.epoch = epoch;
  }
}

/** One epoch of what another host tells this one. */
export class Origin {
  readonly host: number;
  readonly epoch: number;
  isOver = false;
  serial = 0;
  answer: Uint8Array = NO_BYTES;
  /** Its clock and the shortest way from there, against our clock. */
  private offsetMs = Number.POSITIVE_INFINITY;
  private heardMs = 0;

  constructor(host: number, epoch: number) {
    this.host = host;
    this.epoch = epoch;
  }

  /** How much longer than usual the way of a batch was: what is late must not look young. */
  lateMs(sentMs: number, nowMs: number): number {
    const allowedMs = this.offsetMs + (nowMs - this.heardMs) * DRIFT;
    this.offsetMs = Math.min(allowedMs, nowMs - sentMs);
    this.heardMs = nowMs;
    return nowMs - sentMs - this.offsetMs;
  }
}

/**
 * Notes between this host and others: in order, once, however often a connection breaks, as long as both see each other.
 *
 * One batch to each host is under way, numbered and sent again until it is answered, so whatever comes twice or late is
 * known by its number, and load makes batches larger, not more. A host that was out of the other's view, or whose notes
 * became too many, begins a new epoch: all from before is void, and the state of now is told.
 */
export class Mail {
  private readonly self: number;
  private readonly post: Post;
  private readonly events: MailEvents;
  private readonly links = new Map<number, Link>();
  private readonly origins = new Map<number, Origin>();
  private readonly busy = new Set<Link>();
  private lastEpoch = 0;
  private nowMs = 0;
  /** The host whose batch is being read; 0 none. And what is said to that. */
  private reading = 0;
  private said: Note[] = [];

  constructor(self: number, post: Post, events: MailEvents) {
    this.self = self;
    this.post = post;
    this.events = events;
  }

  /** There are so many notes to some host that no more should be told without need. */
  get isFull(): boolean {
    for (const { waiting } of this.busy) if (waiting.length >= NOTES_WAITING_MANY) return true;
    return false;
  }

  /** Notes that are not delivered yet. */
  get pending(): number {
    let count = 0;
    for (const { waiting, underWay } of this.busy) count += waiting.length + (underWay?.length ?? 0);
    return count;
  }

  /** The other hosts of the view. */
  hosts(hosts: readonly NotedHost[]): void {
    const ids = new Set(hosts.map(({ id }) => id));
    for (const [id, link] of this.links) {
      if (ids.has(id)) continue;
      this.links.delete(id);
      this.end(link);
    }
    for (const [id, origin] of this.origins) if (!ids.has(id)) this.forget(origin);
    for (const { id, level } of hosts) if (!this.links.has(id)) this.begin(id, level);
  }

  private begin(host: number, level: number): void {
    const link = new Link(host, Math.min(level, NOTE_VERSION), ++this.lastEpoch);
    this.links.set(host, link);
    this.busy.add(link);
    this.events.onLinkBegun(link);
  }

  linkTo(host: number): Link | undefined {
    return this.links.get(host);
  }

  tell(link: Link, note: Note): void {
    if (link.isOver) return;
    if (link.waiting.length >= NOTES_WAITING_MAX) this.restart(link);
    else {
      link.waiting.push(note);
      this.busy.add(link);
    }
  }

  /** Tells a host what needs no order: with the answer to its batch, where that is being made. */
  answer(host: number, note: Note): void {
    const link = this.links.get(host);
    if (host === this.reading) this.said.push(note);
    else if (link !== undefined) this.tell(link, note);
  }

  isSilent(link: Link, nowMs: number): boolean {
    return link.underWay !== null && nowMs - link.postedMs >= SILENCE_MS;
  }

  /** Whoever has nothing to be told gets an empty batch: its answer is wanted. */
  ask(): void {
    for (const link of this.links.values()) this.askOne(link);
  }

  private askOne(link: Link): void {
    link.asked = link.serial + 1;
    this.busy.add(link);
  }

  /** How many of the others have answered what was sent since they were asked, and how many have not. */
  answers(): { readonly heard: number; readonly silent: number } {
    let heard = 0;
    for (const { answered, asked } of this.links.values()) if (answered >= asked) heard++;
    return { heard, silent: this.links.size - heard };
  }

  /** Sends what is ready. */
  flush(nowMs: number): void {
    this.nowMs = nowMs;
    for (const link of this.busy) if (!link.isPosted && nowMs >= link.retryAtMs) this.send(link);
  }

  private send(link: Link): void {
    if (link.underWay === null) {
      // The first batch goes in any case: by it the other host knows that what came before is void.
      if (link.waiting.length === 0 && link.answered >= link.asked) {
        this.busy.delete(link);
        return;
      }
      const { waiting } = link;
      const count = fitting(waiting);
      link.underWay = count === waiting.length ? waiting : waiting.slice(0, count);
      link.waiting = count === waiting.length ? [] : waiting.slice(count);
      link.serial++;
      link.postedMs = this.nowMs;
    }
    const { host, epoch, serial, level, underWay: notes } = link;
    const sentMs = Math.floor(this.nowMs);
    link.isPosted = true;
    this.post(
      host,
      encodeBatch(level, { from: this.self, epoch, serial, sentMs, notes }, this.nowMs),
      answer => this.onAnswer(link, answer),
    );
  }

  private onAnswer(link: Link, bytes: Uint8Array | undefined): void {
    if (link.isOver) return;
    link.isPosted = false;
    const answer = bytes === undefined ? undefined : decodeAnswer(bytes);
    if (answer === undefined) {
      link.retryAtMs = this.nowMs + Math.min(RETRY_MS * 2 ** Math.min(link.failures++, 10), RETRY_MS_MAX);
      return;
    }
    link.failures = 0;
    if (answer.status === ANSWER.UNKNOWN) {
      this.restart(link);
      return;
    }
    link.underWay = null;
    link.answered = link.serial;
    for (const note of answer.notes) this.events.onAnswered(link.host, note);
  }

  /** A batch from another host; undefined for who is not in the view, or speaks what is not known: it tries again. */
  receive(bytes: Uint8Array, nowMs: number): Uint8Array | undefined {
    const batch = decodeBatch(bytes);
    const link = batch === undefined ? undefined : this.links.get(batch.from);
    if (batch === undefined || link === undefined) return undefined;
    this.nowMs = nowMs;
    const former = this.origins.get(batch.from);
    const origin = this.originOf(batch);
    if (origin === undefined) return encodeAnswer(link.level, { status: ANSWER.UNKNOWN, notes: [] }, nowMs);
    // Come again, or so late that its sender has long gone on.
    if (batch.serial <= origin.serial) return origin.answer;
    // Who begins anew may have forgotten what it was told, and says so when it is told more.
    if (origin !== former) this.askOne(link);
    origin.serial = batch.serial;
    const lateMs = origin.lateMs(batch.sentMs, nowMs);
    this.reading = origin.host;
    for (const note of batch.notes) {
      if (note.kind > NOTE.LEFT) this.events.onAnswered(origin.host, note);
      else this.events.onTold(origin, { ...note, more: nowMs - lateMs - note.more });
    }
    this.reading = 0;
    const notes = this.said;
    this.said = [];
    origin.answer = encodeAnswer(link.level, { status: ANSWER.OK, notes }, nowMs);
    return origin.answer;
  }

  /** Undefined when something is missing before this batch. */
  private originOf({ from, epoch, serial }: Batch): Origin | undefined {
    const known = this.origins.get(from);
    if (epoch === known?.epoch) return serial <= known.serial + 1 ? known : undefined;
    if (serial !== 1 || (known !== undefined && epoch < known.epoch)) return undefined;
    if (known !== undefined) this.forget(known);
    const origin = new Origin(from, epoch);
    this.origins.set(from, origin);
    return origin;
  }

  private forget(origin: Origin): void {
    origin.isOver = true;
    this.origins.delete(origin.host);
    this.events.onOriginOver(origin);
  }

  private restart(link: Link): void {
    this.begin(link.host, link.level);
    this.end(link);
  }

  private end(link: Link): void {
    const { underWay, waiting } = link;
    link.isOver = true;
    link.waiting = [];
    link.underWay = null;
    this.busy.delete(link);
    this.events.onLinkOver(link, underWay ?? [], waiting);
  }
}

/** How many of the notes make a batch. */
function fitting(notes: readonly Note[]): number {
  const countMax = Math.min(notes.length, NOTES_A_BATCH_MAX);
  let bytes = 0;
  for (let count = 0; count < countMax; count++) {
    bytes += notes[count]!.will?.length ?? 0;
    if (bytes > BATCH_BYTES_MAX && count > 0) return count;
  }
  return countMax;
}
