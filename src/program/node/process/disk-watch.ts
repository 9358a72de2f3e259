import type { Log } from '../../../common/base/env.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import { diskOf, nameOfDisk } from '../../../storage/kv/io/disk.js';
import { keepReserve } from '../../../storage/kv/io/disk-reserve.js';

const CHECK_MS = 1000;

/** Logs when a store runs out of disk space (`isFull`) and when space is available again. */
export class DiskWatch implements Closable {
  private readonly dataDir: string;
  private readonly log: Log;
  private readonly isFull: () => boolean;
  private readonly timer: Closable;
  private message: string | undefined;
  private reserving = Promise.resolve();

  constructor(dataDir: string, log: Log, isFull: () => boolean) {
    this.dataDir = dataDir;
    this.log = log;
    this.isFull = isFull;
    this.timer = everyTick(CHECK_MS, () => this.error());
  }

  /** Returns a message while the disk is full, and undefined otherwise. Logs each change. */
  error(): string | undefined {
    const { dataDir, log } = this;
    if (this.isFull() === (this.message !== undefined)) return this.message;
    const fields = { dataDir, ...diskOf(dataDir) };
    const disk = nameOfDisk(dataDir);
    if (this.message === undefined) {
      this.message = `${disk} is full: nothing more is stored in ${dataDir}`;
      log.error(fields, `${this.message}; free some space, or empty retained messages`);
    } else {
      this.message = undefined;
      this.reserving = this.reserving.then(() => keepReserve(dataDir));
      log.info(fields, `${disk} has room again`);
    }
    return this.message;
  }

  close(): Promise<void> {
    this.timer.close();
    return this.reserving;
  }
}
