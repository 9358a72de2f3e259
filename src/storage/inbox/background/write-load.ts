import type { SessionRecord } from '../state/session-record.js';

/** A write counts for at most this share of a second, so a store that is busy with other work blames no session. */
const WRITE_SHARE_MAX = 50e-6;
/** Sessions that were never resumed end after so many busy seconds. The others end if they alone cause many more. */
const NEW_SECONDS = 2;
const RESUMED_SECONDS = 60;
/** A session that has got fewer messages stays, so that some commands to a whole sleeping fleet end none of it. */
const MESSAGES_MIN = 50;
const RECEIVERS_MAX = 32_768;

/** Finds the abandoned sessions whose messages take most of a store's time. */
export class WriteLoad {
  /** The messages of this second for all abandoned sessions, and for those that have been resumed at some time. */
  private writes = 0;
  private resumedWrites = 0;
  /** Each count rises in a second that such messages have mostly filled, and falls in any other. */
  private seconds = 0;
  private resumedSeconds = 0;
  /** The sessions that end if this second is busy too. */
  private readonly receivers = new Set<SessionRecord>();

  /** Takes note of a message for an abandoned session, whether its queue has room or not. */
  note(session: SessionRecord): void {
    const { queueMessages, dropped, isNew } = session;
    this.writes++;
    if (!isNew) this.resumedWrites++;
    const isDue = isNew ? this.seconds >= NEW_SECONDS - 1 : this.resumedSeconds >= RESUMED_SECONDS - 1;
    if (isDue && queueMessages + dropped >= MESSAGES_MIN && this.receivers.size < RECEIVERS_MAX)
      this.receivers.add(session);
  }

  /** Returns the sessions to end. The store has had `allWrites` in this second, and its thread was busy for that share. */
  second(allWrites: number, busyShare: number): SessionRecord[] {
    const isBusy = (writes: number) => writes * Math.min(busyShare / allWrites, WRITE_SHARE_MAX) > 1 / 2;
    const [isByAll, isByResumed] = [isBusy(this.writes), isBusy(this.resumedWrites)];
    const ending = [...this.receivers].filter(({ isNew }) => (isNew ? isByAll : isByResumed));
    this.seconds = count(this.seconds, isByAll, NEW_SECONDS);
    this.resumedSeconds = count(this.resumedSeconds, isByResumed, RESUMED_SECONDS);
    this.writes = this.resumedWrites = 0;
    this.receivers.clear();
    return ending;
  }
}

function count(seconds: number, isBusy: boolean, secondsMax: number): number {
  return isBusy ? Math.min(secondsMax, seconds + 1) : Math.max(0, seconds - 1);
}
