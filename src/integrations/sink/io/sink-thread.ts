import type { BridgeSettings } from '../../../broker/config/bridges.js';
import type { Log } from '../../../common/base/env.js';
import type { Pool } from '../../../common/base/io/pool.js';
import { shownUrl, type TestResult } from '../../../common/contract/bridges.js';
import type { Outcome } from '../outcome.js';
import type { Write } from '../sink.js';
import type { Decoded, DecodeRequest } from '../sparkplug-stage.js';
import { MESSAGES_KEPT } from './target.js';

/** A task of the sink thread. One with only a handle closes the target. */
export interface SinkTask {
  readonly handle: number;
  readonly write?: Write & {
    readonly name: string;
    readonly settings: BridgeSettings;
  };
  readonly test?: { readonly name: string; readonly settings: BridgeSettings; readonly url: string };
  readonly decode?: DecodeRequest & Pick<BridgeSettings, 'sparkplug'>;
}

/** A successful test has the server's `response`, and a successful decoding has `decoded`. */
export type TaskOutcome = Outcome & { readonly response?: string; readonly decoded?: Decoded };

export type SinkPool = Pool<SinkTask, TaskOutcome>;

export interface TargetHandle {
  /** Takes over the batch's memory. It never rejects, and the outcomes come in order. */
  write(write: Write): Promise<Outcome>;
  /** Takes over the batch's memory. It rejects if the thread has failed, and so has lost its births. */
  decode(request: DecodeRequest): Promise<Decoded>;
  /** Tries the settings on a connection of its own. */
  test(url: string): Promise<TestResult>;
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
          (error: Error): TaskOutcome => ({
            kind: 'failed',
            reason: `its thread has failed: ${error.message}`,
            isAborted: true,
          }),
        );
    let last = Promise.resolve<Outcome>({ kind: 'stored' });
    this.openCount++;
    return {
      write: write => {
        const outcome = run({ handle, write: { name, settings, ...write } }, [
          write.batch.buffer as ArrayBuffer,
        ]);
        return (last = last.then(() => outcome));
      },
      decode: async request => {
        const decode = { ...request, sparkplug: settings.sparkplug };
        const outcome = await run({ handle, decode }, [request.batch.buffer as ArrayBuffer]);
        if (outcome.kind !== 'stored') throw new Error(outcome.reason);
        return outcome.decoded!;
      },
      test: async url => {
        const outcome = await run({ handle, test: { name, settings, url } }, []);
        const shown = shownUrl(url);
        if (outcome.kind === 'stored')
          return {
            url: shown,
            isOk: true,
            response: outcome.response ?? 'the server accepted the connection',
          };
        return {
          url: shown,
          isOk: false,
          response: outcome.reason,
          remedy: outcome.remedy?.replace(` ${MESSAGES_KEPT}`, ''),
        };
      },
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
