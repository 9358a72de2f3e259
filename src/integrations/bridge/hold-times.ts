import type { MonotonicClock } from '../../common/base/env.js';
import { GIVE_UP_MS } from '../connector/connector.js';
import { hashOfPayload, type Message } from '../connector/packets.js';

/** The entries last until the topic works again. At this number, the times begin anew. */
const MESSAGES_MAX = 4_096;

/** Times the held messages of one topic. They are known by their content, because each connection delivers them anew. */
export class HoldTimes {
  private readonly clock: MonotonicClock;
  /** The time at which the broker first stored another topic while the message was held, or infinity. */
  private readonly overtakenMs = new Map<number, number>();
  private overdue: number | undefined;

  constructor(clock: MonotonicClock) {
    this.clock = clock;
  }

  /** Returns whether the message has just failed, `GIVE_UP_MS` or more after it was overtaken. */
  isOverdue(message: Message): boolean {
    return this.overdue !== undefined && this.overdue === hashOfPayload(message);
  }

  onHeld(message: Message): void {
    if (this.overtakenMs.size < MESSAGES_MAX)
      this.overtakenMs.getOrInsert(hashOfPayload(message), Number.POSITIVE_INFINITY);
  }

  onOvertaken(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [hash, atMs] of this.overtakenMs) if (atMs > nowMs) this.overtakenMs.set(hash, nowMs);
  }

  onFailed(message: Message): void {
    const { overtakenMs } = this;
    const hash = hashOfPayload(message);
    if (overtakenMs.size === MESSAGES_MAX && !overtakenMs.has(hash)) overtakenMs.clear();
    if (this.clock.monotonicMs() - (overtakenMs.get(hash) ?? Number.POSITIVE_INFINITY) >= GIVE_UP_MS)
      this.overdue = hash;
  }

  /** Makes the next equal message fail a trial of its own. */
  onTriedLetter(): void {
    this.overdue = undefined;
  }
}
