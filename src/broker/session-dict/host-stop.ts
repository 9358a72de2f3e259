import { STOP_GRACE_MS } from '../../common/contract/session-dict.js';
import type { LeftWill } from '../../common/contract/stop.js';
import { waitAtStopMs } from './deferred-wills.js';
import { MESSAGE } from './messages.js';
import type { OwnWills } from './own-wills.js';
import type { Registrars } from './registrars.js';

/**
 * Leaves the wills of this host's clean sessions to the other hosts (contract/stop.ts). One message suffices for all
 * wills whose backups understand it. Only the other wills are handed over one by one, as in a drain.
 */
export class HostStop {
  private readonly registrars: Registrars;
  private readonly wills: OwnWills;
  private readonly unretainedMs: number;
  /** The wills whose backups have yet to be checked. It is undefined until the hand-over begins. */
  private unchecked: Iterator<string> | undefined;
  private areAllChecked = false;

  constructor(registrars: Registrars, wills: OwnWills, defersWills: boolean) {
    this.registrars = registrars;
    this.wills = wills;
    this.unretainedMs = defersWills ? STOP_GRACE_MS : 0;
    registrars.announceStop(this.unretainedMs);
  }

  /** Begins the hand-over. Returns true when the backups of all remaining wills know of the stop. */
  handOver(): boolean {
    const { registrars, wills } = this;
    this.unchecked ??= wills.all.keys();
    if (wills.size === 0) return true;
    return (
      this.areAllChecked && registrars.finishingLinks(true).size === registrars.finishingLinks(false).size
    );
  }

  /** Checks up to `count` wills, and passes those to `defer` that no backup would publish. */
  turn(count: number, defer: (key: string, waitMs: number) => void): void {
    if (this.unchecked === undefined || this.areAllChecked) return;
    const finishing = this.registrars.finishingLinks(false);
    for (let left = count; left > 0; left--) {
      const { done, value: key } = this.unchecked.next();
      this.areAllChecked = done === true;
      if (done === true) return;
      const { backup, message } = this.wills.all.get(key)!;
      if (!finishing.has(backup)) defer(key, waitAtStopMs(message, this.unretainedMs));
    }
    this.registrars.wake();
  }

  /** Returns the wills for which this host is still responsible. `publishing` are those that its threads have not finished. */
  unplaced(publishing: Iterable<LeftWill>): LeftWill[] {
    const { registrars, wills } = this;
    const unplaced = [...publishing];
    const uncopied = new Set<string>();
    for (const [, message] of registrars.links.unconfirmed()) {
      if (message.kind !== MESSAGE.WILL || message.isUpdate) continue;
      if (message.waitMs > 0) unplaced.push({ key: message.key, message: message.will });
      else uncopied.add(message.key);
    }
    const finishing = registrars.finishingLinks(true);
    for (const [key, { backup, message }] of wills.all)
      if (!finishing.has(backup) || uncopied.has(key)) unplaced.push({ key, message });
    for (const [key, { message }] of registrars.deferredWills.all) unplaced.push({ key, message });
    return [...unplaced, ...registrars.willBackup.owed()];
  }
}
