import { Origin } from './mail.js';
import type { Note } from './notes.js';
import type { WillQuota } from './will-quota.js';

/**
 * The view is to stay as it is for so long. Meanwhile clients of a dead host may come back, as those with stored sessions may, new
 * keepers hear of all connections, and the other hosts are seen again after a cut.
 */
const GRACE_MS = 3_000;
/** Hosts that may turn out to have lived. */
const EXECUTED_MAX = 1_024;

interface Kept {
  readonly origin: Origin;
  readonly message: string;
  /** When its client came. */
  readonly sinceMs: number;
}

/**
 * The wills that other hosts have told this one. When such a host dies they are published: after a time in which clients may come
 * back, and only while most hosts answer, for otherwise it is this one that is cut off.
 */
export class WillBackup {
  private readonly wills = new Map<string, Kept>();
  private readonly room: WillQuota;
  /** Hosts that are out of the view, with what they had said last. */
  private readonly absent = new Map<number, Origin>();
  /** Those that did not leave by themselves, as long as nothing is decided. */
  private readonly lost = new Set<number>();
  /** Whatever these have told is to be published. */
  private readonly dead = new Set<Origin>();
  /** The last epochs of hosts that were held for dead. */
  private readonly executed = new Map<number, number>();
  /** Of wills that could not be stored: they are tried again, once, when the view has changed. */
  private readonly unstored = new Origin(0, 0);
  private hasUnstored = false;
  /** When it may be decided who is dead; undefined: it is. */
  private dueMs: number | undefined;
  private round: Iterator<[string, Kept]> | undefined;
  /** Some wills may be void, or due. */
  private isUnsorted = false;

  constructor(room: WillQuota) {
    this.room = room;
    this.unstored.isOver = true;
    this.absent.set(this.unstored.host, this.unstored);
  }

  get size(): number {
    return this.wills.size;
  }

  /** A note WILL. */
  told(origin: Origin, { key, will, more: sinceMs }: Note): void {
    const kept = this.wills.get(key);
    if (will !== '') this.keep(key, { origin, message: will!, sinceMs });
    else if (kept?.origin === origin) this.drop(key, kept);
  }

  /** Of two hosts the client has gone from the one to the other. */
  private keep(key: string, will: Kept): void {
    const other = this.wills.get(key);
    if (other !== undefined && other.origin !== will.origin && other.sinceMs > will.sinceMs) return;
    if (other !== undefined) this.drop(key, other);
    if (this.room.take(key, will.message)) this.wills.set(key, will);
  }

  private drop(key: string, { message }: Kept): void {
    this.wills.delete(key);
    this.room.give(key, message);
  }

  /** The client has come to `host`: what it had left elsewhere before is that host's business, or nobody's. */
  cameTo(host: number, key: string, sinceMs: number): void {
    const kept = this.wills.get(key);
    if (kept !== undefined && kept.origin.host !== host && kept.sinceMs < sinceMs) this.drop(key, kept);
  }

  // -- who is dead -------------------------------------------------------------------------------------------

  /** Those in the view. */
  hosts(ids: readonly number[], nowMs: number): void {
    for (const id of ids) {
      this.lost.delete(id);
      this.forget(id);
    }
    this.dueMs = nowMs + GRACE_MS;
  }

  /** All that a host has told is void, unless it `isAbsent`: then that is not known yet. */
  originOver(origin: Origin, isAbsent: boolean): void {
    if (isAbsent) this.absent.set(origin.host, origin);
    else this.sort();
  }

  /** A host has left the cluster in good order, or it is held for dead. */
  gone(host: number, isDead: boolean, nowMs: number): void {
    if (isDead) this.lost.add(host);
    else this.forget(host);
    this.dueMs = nowMs + GRACE_MS;
  }

  private forget(host: number): void {
    if (this.absent.delete(host)) this.sort();
  }

  private sort(): void {
    this.isUnsorted = true;
    this.round = undefined;
  }

  /** It is time to decide who is dead. */
  isDue(nowMs: number): boolean {
    return this.dueMs !== undefined && nowMs >= this.dueMs;
  }

  /** `heard`, `silent`: how many of the others answer, and how many do not. */
  decide(heard: number, silent: number): void {
    if (1 + heard < silent + this.lost.size) return;
    this.dueMs = undefined;
    for (const host of this.lost) this.bury(host);
    this.lost.clear();
    if (this.hasUnstored) this.dead.add(this.unstored);
    this.hasUnstored = false;
    if (this.dead.size > 0) this.sort();
  }

  private bury(host: number): void {
    const origin = this.absent.get(host);
    if (origin === undefined) return;
    this.absent.delete(host);
    this.dead.add(origin);
    this.executed.set(host, origin.epoch);
    if (this.executed.size > EXECUTED_MAX) this.executed.delete(this.executed.keys().next().value!);
  }

  /** The epoch whose wills were published while that host lived after all. */
  executedEpochOf(host: number): number | undefined {
    return this.executed.get(host);
  }

  // -- what is due -------------------------------------------------------------------------------------------

  /** Looks at so many wills, and gives away those that are due; false when it has seen all. `isAgain`: it was tried before. */
  sweep(count: number, publish: (key: string, message: string, isAgain: boolean) => void): boolean {
    if (!this.isUnsorted) return false;
    this.round ??= this.wills.entries();
    for (let left = count; left > 0; left--) {
      const { done, value } = this.round.next();
      if (done === true) {
        this.round = undefined;
        this.isUnsorted = false;
        this.dead.clear();
        return false;
      }
      const [key, kept] = value;
      const { origin, message } = kept;
      const isDue = this.dead.has(origin);
      if (!isDue && (!origin.isOver || this.absent.get(origin.host) === origin)) continue;
      this.drop(key, kept);
      if (isDue) publish(key, message, origin === this.unstored);
    }
    return true;
  }

  /** It could not be published now. */
  tryLater(key: string, message: string): void {
    this.keep(key, { origin: this.unstored, message, sinceMs: Number.NEGATIVE_INFINITY });
    this.hasUnstored = true;
  }
}
