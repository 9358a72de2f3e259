import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { Thread } from '../threads/threads.js';

/** A cluster that begins has its first ranges sooner. */
const STORED_MS_MAX = 10_000;
const WITHOUT =
  'no majority of the nodes that keep sessions and retained messages answers: clients are served without';

/** Whether what the cluster stores can be read and written from here, as the store thread tells. */
export class Majority implements Closable {
  private readonly log: Log;
  private isThere = true;
  private late: NodeJS.Timeout | undefined;

  constructor(log: Log) {
    this.log = log;
  }

  /**
   * Resolves when what the cluster stores is here, so that whoever comes finds it. Without a majority of the others that may
   * take long, and all else can be served: so it is not waited for without end. What an older release had stored is waited
   * for as long as there is more of it each second: a client that came before its session would begin another.
   */
  untilStored(store: Thread): Promise<void> {
    const { onReport } = store;
    return new Promise(resolve => {
      this.late = setTimeout(() => {
        this.turn(false);
        resolve();
      }, STORED_MS_MAX);
      store.onReport = report => {
        onReport(report);
        if (report.kind === 'adopting') this.late?.refresh();
        if (report.kind === 'majority') this.turn(report.isThere);
        if (report.kind !== 'stored') return;
        clearTimeout(this.late);
        this.turn(true);
        resolve();
      };
    });
  }

  private turn(isThere: boolean): void {
    if (isThere === this.isThere) return;
    this.isThere = isThere;
    if (isThere) this.log.info({}, 'a majority answers again: sessions and retained messages are served');
    else this.log.warn({}, `${WITHOUT}; "shoalmq cluster doctor" looks closer`);
  }

  /** What is wrong, in words. Clients can come all the same: live messages need no majority. */
  get reason(): string | undefined {
    return this.isThere ? undefined : WITHOUT;
  }

  close(): void {
    clearTimeout(this.late);
  }
}
