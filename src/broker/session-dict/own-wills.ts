import { TIMINGS } from '../../common/base/timings.js';
import { dueSince } from './deferred-wills.js';
import type { OutboundLink } from './links.js';
import { MESSAGE } from './messages.js';
import type { Registrars } from './registrars.js';
import type { WillQuota } from './will-quota.js';

const NONE: readonly number[] = [];
const PREVIOUS_EPOCHS_MAX = 8;

class Will {
  message: string;
  readonly sinceMs: number;
  /** The link to the host that has a copy of the will. */
  backup: OutboundLink | null = null;
  /** The epochs of the links to earlier backups, any of which may have declared this host dead. */
  previousEpochs: readonly number[] = NONE;
  /** The last link that has closed without confirming the will. */
  unconfirmed: OutboundLink | null = null;
  /** The earlier epochs in which a backup has confirmed the will. */
  confirmedEpochs: readonly number[] = NONE;

  constructor(message: string, sinceMs: number) {
    this.message = message;
    this.sinceMs = sinceMs;
  }
}

/**
 * Copies the will of each local client to another host, which publishes it if this host dies. A will is copied one tick
 * after its client connects, so a very short connection causes no traffic.
 */
export class OwnWills {
  private readonly wills = new Map<string, Will>();
  private readonly registrars: Registrars;
  private readonly quota: WillQuota;
  private readonly onPublishedElsewhere: (key: string, isCertain: boolean) => void;
  /** The keys of the wills that were added since the last tick. */
  private added: string[] = [];
  /** The keys of the wills whose backup must be checked, starting at index `next`. */
  private unchecked: string[] = [];
  private next = 0;
  /** The keys of the wills whose dates wait for room in the links, because a whole fleet may vanish at once. */
  private readonly unsentDates = new Set<string>();
  private readonly publishedEpochs = new Set<number>();
  /** The wills that one backup may have published, each with the time until which another backup can confirm that. */
  private readonly uncertain = new Map<string, number>();

  /** `onPublishedElsewhere` is called for a connected client whose will a backup has, or may have, published. */
  constructor(
    registrars: Registrars,
    quota: WillQuota,
    onPublishedElsewhere: OwnWills['onPublishedElsewhere'],
  ) {
    this.registrars = registrars;
    this.quota = quota;
    this.onPublishedElsewhere = onPublishedElsewhere;
  }

  get size(): number {
    return this.wills.size;
  }

  get all(): ReadonlyMap<string, Readonly<Pick<Will, 'message' | 'backup'>>> {
    return this.wills;
  }

  /** False if a will may be missing for lack of memory. */
  get isComplete(): boolean {
    return !this.quota.hasRefused;
  }

  /** Sets the will of the client id's new owner. An empty message means that it has no will. */
  set(key: string, message: string): void {
    this.remove(key);
    if (message === '' || !this.quota.reserve(key, message)) return;
    this.wills.set(key, new Will(message, this.registrars.nowMs));
    this.added.push(key);
  }

  get(key: string): { readonly message: string; readonly sinceMs: number } | undefined {
    return this.wills.get(key);
  }

  /** Records the cluster time at which a will has become due, also in the backup's copy. */
  date(key: string, dueMs: number, uncertaintyMs: number): void {
    const will = this.wills.get(key);
    if (will === undefined) return;
    const dated = dueSince(will.message, dueMs, uncertaintyMs);
    this.quota.replace(will.message, dated);
    will.message = dated;
    this.unsentDates.add(key);
    this.registrars.wake();
  }

  /** Sends a will's date to its backup, without waiting for its turn. */
  sendDate(key: string): void {
    const will = this.unsentDates.delete(key) ? this.wills.get(key) : undefined;
    if (will?.backup) this.notify(will.backup, key, will, will.message, true);
  }

  /** Removes a will that this host has published or discarded, and deletes the backup's copy. */
  remove(key: string): void {
    const will = this.wills.get(key);
    if (will === undefined) return;
    this.wills.delete(key);
    this.uncertain.delete(key);
    this.unsentDates.delete(key);
    this.quota.release(key, will.message);
    if (will.backup !== null) this.notify(will.backup, key, will, '');
  }

  private notify(link: OutboundLink, key: string, { sinceMs }: Will, will: string, isUpdate = false): void {
    this.registrars.enqueue(link, { kind: MESSAGE.WILL, key, will, sinceMs, waitMs: 0, isUpdate });
  }

  /** Records that the will never reached the backup at the other end of `link`. */
  onUnsent(link: OutboundLink, key: string): void {
    const will = this.wills.get(key);
    if (will?.backup === link) will.backup = null;
  }

  /** Records that `link` has closed without a confirmation of the will. */
  onUnconfirmed(link: OutboundLink, key: string): void {
    const will = this.wills.get(key);
    if (will?.backup === link) will.unconfirmed = link;
  }

  /** Schedules a check of all wills, because some may have lost their backup. */
  recheckAll(): void {
    this.added = [];
    this.unchecked = [...this.wills.keys()];
    this.next = 0;
  }

  /** Records that a backup has published the wills that it received in this epoch. */
  onEpochPublished(epoch: number): void {
    // Closing the link reports the wills that are still on their way.
    this.registrars.links.endEpoch(epoch);
    this.publishedEpochs.add(epoch);
    this.recheckAll();
  }

  tick(): void {
    for (const [key, dueMs] of this.uncertain) {
      if (dueMs > this.registrars.nowMs) break;
      this.onPublishedElsewhere(key, false);
    }
    if (this.added.length === 0) return;
    this.unchecked = [...this.unchecked.slice(this.next), ...this.added];
    this.next = 0;
    this.added = [];
  }

  /** Sends up to `count` dates, and checks the backups of as many wills. Returns true when no work is left. */
  turn(count: number): boolean {
    if (this.unsentDates.size > 0)
      for (const key of this.unsentDates.values().take(count)) this.sendDate(key);
    return this.checkBackups(count) && this.unsentDates.size === 0;
  }

  private checkBackups(count: number): boolean {
    const { unchecked } = this;
    if (unchecked.length === 0 && this.publishedEpochs.size === 0) return true;
    for (let left = count; left > 0 && this.next < unchecked.length; left--)
      this.checkBackup(unchecked[this.next++]!);
    if (this.next < this.unchecked.length) return false;
    this.publishedEpochs.clear();
    this.unchecked = [];
    this.next = 0;
    return true;
  }

  /** Reports a will that was published elsewhere, without waiting for its turn. */
  checkPublished(key: string): void {
    if (this.publishedEpochs.size > 0) this.checkBackup(key);
  }

  private checkBackup(key: string): void {
    const will = this.wills.get(key);
    if (will === undefined) return;
    const { backup, previousEpochs } = will;
    if (backup?.isClosed && backup !== will.unconfirmed)
      will.confirmedEpochs = withEpochOf(backup, will.confirmedEpochs);
    const epochs = backup === null ? previousEpochs : withEpochOf(backup, previousEpochs);
    if (this.isAnyPublished(epochs)) {
      const isCertain = this.isAnyPublished(will.confirmedEpochs);
      if (isCertain || will.confirmedEpochs.length === 0) return this.onPublishedElsewhere(key, isCertain);
      if (!this.uncertain.has(key)) this.uncertain.set(key, this.registrars.nowMs + TIMINGS.reconnectGraceMs);
    }
    if (backup?.isClosed === false) return;
    will.previousEpochs = epochs;
    will.backup = this.registrars.willBackupOf(key);
    if (will.backup !== null) this.notify(will.backup, key, will, will.message);
  }

  private isAnyPublished(epochs: readonly number[]): boolean {
    return this.publishedEpochs.size > 0 && epochs.some(epoch => this.publishedEpochs.has(epoch));
  }
}

function withEpochOf({ epoch }: OutboundLink, earlier: readonly number[]): readonly number[] {
  return [epoch, ...earlier.slice(0, PREVIOUS_EPOCHS_MAX - 1)];
}
