import type { Link } from './mail.js';
import { NOTE } from './notes.js';
import type { Registrars } from './registrars.js';
import type { WillQuota } from './will-quota.js';

const NONE: readonly number[] = [];
const FORMER_MAX = 8;

class Will {
  readonly message: string;
  readonly sinceMs: number;
  /** The host that has it. */
  told: Link | null = null;
  /** The epochs in which others had it before, who may have held this host for dead. */
  formerEpochs: readonly number[] = NONE;

  constructor(message: string, sinceMs: number) {
    this.message = message;
    this.sinceMs = sinceMs;
  }
}

/**
 * Wills of clients that are connected here, each of which another host knows, to publish it should this one die. They are told a
 * tick after the client has come, so who comes and goes at once costs nobody anything.
 */
export class OwnWills {
  private readonly wills = new Map<string, Will>();
  private readonly registrars: Registrars;
  private readonly room: WillQuota;
  private readonly onExecuted: (key: string) => void;
  /** Keys of wills that have come since the last tick. */
  private young: string[] = [];
  /** Those to be looked at, from `next` on. */
  private unsure: string[] = [];
  private next = 0;
  private readonly executed = new Set<number>();

  /** `onExecuted`: the will of a client that is connected here was published, and is not to be again. */
  constructor(registrars: Registrars, room: WillQuota, onExecuted: (key: string) => void) {
    this.registrars = registrars;
    this.room = room;
    this.onExecuted = onExecuted;
  }

  get size(): number {
    return this.wills.size;
  }

  /** Of the client that has the id now; '' none. */
  made(key: string, message: string): void {
    this.over(key);
    if (message === '' || !this.room.take(key, message)) return;
    this.wills.set(key, new Will(message, this.registrars.nowMs));
    this.young.push(key);
  }

  /** This host has said of it what was to be said. */
  over(key: string): void {
    const will = this.wills.get(key);
    if (will === undefined) return;
    this.wills.delete(key);
    this.room.give(key, will.message);
    if (will.told !== null) this.tell(will.told, key, will, '');
  }

  private tell(link: Link, key: string, { sinceMs }: Will, will: string): void {
    this.registrars.tell(link, { kind: NOTE.WILL, key, claim: 0, more: sinceMs, will });
  }

  /** The host at the other end has not heard of it. */
  onUnsent(link: Link, key: string): void {
    const will = this.wills.get(key);
    if (will?.told === link) will.told = null;
  }

  /** Some may have nobody any more who has them. */
  moved(): void {
    this.young = [];
    this.unsure = [...this.wills.keys()];
    this.next = 0;
  }

  /** Another host has published what it was told in that epoch. */
  onEpochExecuted(epoch: number): void {
    this.executed.add(epoch);
    this.moved();
  }

  tick(): void {
    if (this.young.length === 0) return;
    this.unsure = [...this.unsure.slice(this.next), ...this.young];
    this.next = 0;
    this.young = [];
  }

  /** Looks at so many; true when all are told. */
  turn(count: number): boolean {
    const { unsure } = this;
    if (unsure.length === 0 && this.executed.size === 0) return true;
    for (let left = count; left > 0 && this.next < unsure.length; left--) this.look(unsure[this.next++]!);
    if (this.next < this.unsure.length) return false;
    this.executed.clear();
    this.unsure = [];
    this.next = 0;
    return true;
  }

  private look(key: string): void {
    const will = this.wills.get(key);
    if (will === undefined) return;
    const { told, formerEpochs } = will;
    const epochs = told === null ? formerEpochs : [told.epoch, ...formerEpochs.slice(0, FORMER_MAX - 1)];
    if (this.executed.size > 0 && epochs.some(epoch => this.executed.has(epoch))) {
      this.onExecuted(key);
      return;
    }
    if (told?.isOver === false) return;
    will.formerEpochs = epochs;
    will.told = this.registrars.willBackupOf(key);
    if (will.told !== null) this.tell(will.told, key, will, will.message);
  }
}
