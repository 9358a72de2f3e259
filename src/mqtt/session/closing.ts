import type { WorkWaiter } from '../thread/work-limit.js';

interface Closing {
  callbacks: (() => void)[] | null;
  /** The end of the session, if that waits for its turn. */
  postponed: WorkWaiter | null;
  /** True if somebody needs the client id, so that the end must not wait. */
  isUrgent: boolean;
}

/** Tracks closed connections that still own their client ids, and the callbacks that wait for their release. */
export class ClosingSessions {
  private readonly byConnection = new Map<number, Closing>();

  begin(connection: number): Closing {
    let closing = this.byConnection.get(connection);
    if (closing === undefined)
      this.byConnection.set(connection, (closing = { callbacks: null, postponed: null, isUrgent: false }));
    return closing;
  }

  /** Records that the end of a session waits for its turn. Returns false if it must not wait. */
  postpone(connection: number, end: WorkWaiter): boolean {
    const closing = this.begin(connection);
    if (!closing.isUrgent) closing.postponed = end;
    return !closing.isUrgent;
  }

  /** Ends a closed connection's session out of turn, because a newer connection or an operator waits for it. */
  hurry(connection: number): void {
    const closing = this.byConnection.get(connection);
    if (closing === undefined) return;
    closing.isUrgent = true;
    closing.postponed?.onTurn();
  }

  /** Calls `done` when the connection's session has left this shard, or at once if it already has. */
  whenGone(connection: number, done: () => void): void {
    const closing = this.byConnection.get(connection);
    if (closing === undefined) done();
    else (closing.callbacks ??= []).push(done);
  }

  /** Records that the connection's session has left this shard, and calls the waiting callbacks. */
  end(connection: number): void {
    const closing = this.byConnection.get(connection);
    if (closing === undefined) return;
    this.byConnection.delete(connection);
    if (closing.callbacks !== null) for (const done of closing.callbacks) done();
  }
}
