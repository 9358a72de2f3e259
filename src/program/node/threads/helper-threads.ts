import type { Piscina } from 'piscina';
import type { PasswordCheck } from '../../../broker/auth/io/password-hash.js';
import type { Closable } from '../../../common/base/scope.js';
import type { SinkPool } from '../../../integrations/sink/io/sink-thread.js';
import { THREAD_COST } from './plan.js';

export interface HashTask {
  readonly hash: string;
  readonly password: Uint8Array;
}

/**
 * The threads that one mqtt thread starts: those on which it checks passwords, and the one in which its sinks write.
 *
 * Hash threads start at the first check and end when they are idle. The checks stay off libuv's four threads, which would
 * limit them to four cores and make DNS and file access wait.
 */
export class HelperThreads implements Closable {
  private readonly threadsMax: number;
  private readonly isPinned: boolean;
  private pool: Promise<Piscina<HashTask, boolean>> | undefined;
  private hashPool: Piscina | undefined;
  private sinkPool: SinkPool | undefined;
  private isClosed = false;

  constructor(threadsMax: number, isPinned: boolean) {
    this.threadsMax = threadsMax;
    this.isPinned = isPinned;
  }

  /** An estimate of the memory of the threads that run now. */
  get memoryBytes(): number {
    const [hash, sink] = [this.hashPool?.threads.length ?? 0, this.sinkPool?.threads.length ?? 0];
    return hash * THREAD_COST.hash.memory + sink * THREAD_COST.sink.memory;
  }

  /** The caller destroys the pool, and does so before it opens another one. */
  readonly openSinkPool = async (): Promise<SinkPool> =>
    (this.sinkPool = (await import('../pool.js')).openSinkPool(this.isPinned));

  /** A check that the stop of the node interrupts fails like a wrong password. */
  readonly check: PasswordCheck = async (hash, password) => {
    if (this.isClosed) return false;
    this.pool ??= import('../pool.js').then(
      ({ openHashPool }) => (this.hashPool = openHashPool(this.threadsMax, this.isPinned)),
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
