/** Tracks closed connections that still own their client ids, and the callbacks that wait for their release. */
export class ClosingSessions {
  private readonly waiting = new Map<number, (() => void)[]>();

  begin(connection: number): void {
    if (!this.waiting.has(connection)) this.waiting.set(connection, []);
  }

  /** Calls `done` when the connection's session has left this shard, or at once if it already has. */
  whenGone(connection: number, done: () => void): void {
    const waiting = this.waiting.get(connection);
    if (waiting === undefined) done();
    else waiting.push(done);
  }

  /** Records that the connection's session has left this shard, and calls the waiting callbacks. */
  end(connection: number): void {
    const waiting = this.waiting.get(connection);
    if (waiting === undefined) return;
    this.waiting.delete(connection);
    for (const done of waiting) done();
  }
}
