/** Connections that have ended and still own their client ids, with those who wait until they do not. */
export class ClosingSessions {
  private readonly waiting = new Map<number, (() => void)[]>();

  begin(connection: number): void {
    if (!this.waiting.has(connection)) this.waiting.set(connection, []);
  }

  /** Calls `done` when nothing of the connection is left here, at once if that is so. */
  whenGone(connection: number, done: () => void): void {
    const waiting = this.waiting.get(connection);
    if (waiting === undefined) done();
    else waiting.push(done);
  }

  /** Nothing of the connection is left here. */
  end(connection: number): void {
    const waiting = this.waiting.get(connection) ?? [];
    this.waiting.delete(connection);
    for (const done of waiting) done();
  }
}
