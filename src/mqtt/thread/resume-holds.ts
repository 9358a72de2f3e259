import { Fifo } from '../../base/fifo.js';

/**
 * A resumed queue waits this long after the CONNACK. Many programs add their listener only after the connect has
 * returned, and MQTT.js acknowledges and discards the messages that it reads together with the CONNACK.
 */
export const RESUME_HOLD_MS = 20;

/** Calls `run` once after about `ms` milliseconds, from the top of a turn. */
export type SetTimer = (ms: number, run: () => void) => void;

interface Hold {
  /** The hold may have ended already. */
  endHold(): void;
}

/** Ends the holds of a thread's resumed queues. All last equally long, so one timer for the oldest serves them all. */
export class ResumeHolds {
  private readonly holds = new Fifo<Hold>();
  private readonly dueMs = new Fifo<number>();
  private readonly monotonicMs: () => number;
  private readonly setTimer: SetTimer;

  constructor(monotonicMs: () => number, setTimer: SetTimer) {
    this.monotonicMs = monotonicMs;
    this.setTimer = setTimer;
  }

  add(hold: Hold): void {
    this.holds.push(hold);
    this.dueMs.push(this.monotonicMs() + RESUME_HOLD_MS);
    if (this.holds.length === 1) this.setTimer(RESUME_HOLD_MS, this.endDue);
  }

  private readonly endDue = (): void => {
    const { holds, dueMs } = this;
    const nowMs = this.monotonicMs();
    while (holds.length > 0 && dueMs.at(0)! <= nowMs) {
      dueMs.shift();
      holds.shift()!.endHold();
    }
    if (holds.length > 0) this.setTimer(Math.ceil(dueMs.at(0)! - nowMs), this.endDue);
  };
}
