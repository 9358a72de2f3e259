import type { Piscina } from 'piscina';
import type { Log } from '../../base/env.js';
import type { BridgeSettings } from '../../config/bridges.js';
import type { Outcome } from '../sink.js';

/** A task of the sink thread. One without a batch closes the target. */
export interface SinkTask {
  readonly handle: number;
  readonly write?: {
    readonly name: string;
    readonly settings: BridgeSettings;
    readonly url: string;
    readonly batch: Uint8Array;
  };
}

export type SinkPool = Piscina<SinkTask, Outcome>;

export interface TargetHandle {
  /** Takes over the batch's memory. It never rejects. */
  write(url: string, batch: Buffer): Promise<Outcome>;
  close(): Promise<void>;
}

/**
 * The thread in which the sinks of one mqtt thread encode their records and run their libraries (targets.ts). Loading the
 * Kafka client alone would stall the mqtt thread's clients for a second. The thread exists only while there are sinks.
 */
export class SinkThread {
  private readonly openPool: () => Promise<SinkPool>;
  private readonly log: Log;
  private pool: Promise<SinkPool> | undefined;
  private openCount = 0;
  private lastHandle = 0;

  constructor(openPool: () => Promise<SinkPool>, log: Log) {
    this.openPool = openPool;
    this.log = log;
  }

  open(name: string, settings: BridgeSettings): TargetHandle {
    const handle = ++this.lastHandle;
    const pool = (this.pool ??= this.start());
    const run = (task: SinkTask, transferList: ArrayBuffer[]) =>
      pool
        .then(started => started.run(task, { transferList }))
        .catch(
          (error: Error): Outcome => ({ kind: 'failed', why: `its thread has failed: ${error.message}` }),
        );
    this.openCount++;
    return {
      write: (url, batch) =>
        run({ handle, write: { name, settings, url, batch } }, [batch.buffer as ArrayBuffer]),
      close: async () => {
        if (--this.openCount > 0) return void run({ handle }, []);
        this.pool = undefined;
        await (await pool).destroy();
      },
    };
  }

  /** The pool replaces a thread that a library has crashed, and the next batch connects again. */
  private async start(): Promise<SinkPool> {
    const pool = await this.openPool();
    return pool.on('error', err => this.log.warn({ err }, 'the thread of the bridges is restarted'));
  }
}
