import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { diskOf, keepReserve, nameOfDisk } from '../../kv/io/disk.js';

const LOOK_MS = 1000;

/** Says in the log when a store has no room (`isFull`), and when that is over. */
export class DiskWatch implements Closable {
  private readonly dataDir: string;
  private readonly log: Log;
  private readonly isFull: () => boolean;
  private readonly timer: NodeJS.Timeout;
  private words: string | undefined;

  constructor(dataDir: string, log: Log, isFull: () => boolean) {
    this.dataDir = dataDir;
    this.log = log;
    this.isFull = isFull;
    this.timer = setInterval(() => this.fault(), LOOK_MS);
  }

  /** Why nothing more is stored, in words; undefined while there is room. */
  fault(): string | undefined {
    const { dataDir, log } = this;
    if (this.isFull() === (this.words !== undefined)) return this.words;
    const fields = { dataDir, ...diskOf(dataDir) };
    const disk = nameOfDisk(dataDir);
    if (this.words === undefined) {
      this.words = `${disk} is full: nothing more is stored in ${dataDir}`;
      log.error(fields, `${this.words}; free some space, or empty retained messages`);
    } else {
      this.words = undefined;
      keepReserve(dataDir);
      log.info(fields, `${disk} has room again`);
    }
    return this.words;
  }

  close(): void {
    clearInterval(this.timer);
  }
}
