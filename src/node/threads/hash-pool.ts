import type { Piscina } from 'piscina';
import type { Closable } from '../../base/scope.js';
import type { PasswordCheck } from '../../plugin/io/password-hash.js';

export interface HashTask {
  readonly hash: string;
  readonly password: Uint8Array;
}

/**
 * The threads on which one mqtt thread checks passwords. They start at the first check and end when they are idle. The
 * checks stay off libuv's four threads, which would limit them to four cores and make DNS and file access wait.
 */
export class HashPool implements Closable {
  private readonly threadsMax: number;
  private readonly isPinned: boolean;
  private pool: Promise<Piscina<HashTask, boolean>> | undefined;
  private isClosed = false;

  constructor(threadsMax: number, isPinned: boolean) {
    this.threadsMax = threadsMax;
    this.isPinned = isPinned;
  }

  /** A check that the stop of the node interrupts fails like a wrong password. */
  readonly check: PasswordCheck = async (hash, password) => {
    if (this.isClosed) return false;
    this.pool ??= import('../pool.js').then(({ openHashPool }) =>
      openHashPool(this.threadsMax, this.isPinned),
    );
    try {
      // The copy has a buffer of its own, because the whole buffer of a view would be cloned.
      return await (await this.pool).run({ hash, password: Uint8Array.from(password) });
    } catch (error) {
      if (this.isClosed) return false;
      throw error;
    }
  };

  /** Waits for the checks under way, because a thread must not be ended inside a native call. */
  async close(): Promise<void> {
    this.isClosed = true;
    await (await this.pool)?.close({ force: true });
  }
}
