import type { Log } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import type { Thread } from '../threads/threads.js';

/** How long a starting node waits for the replicated storage. A new cluster bootstraps its ranges in less time. */
const STORED_MS_MAX = 10_000;
const NO_QUORUM =
  'no majority of the nodes that keep some range of sessions or retained messages answers: its data is not served, live messages are';

/** Tracks whether this node can read and write the replicated storage, as reported by one store thread. */
export class QuorumWatch implements Closable {
  /** True while the store migrates the data of an older release. */
  isMigrating = false;
  private readonly log: Log;
  private readonly isClustered: boolean;
  private hasQuorum = true;
  private startTimer: NodeJS.Timeout | undefined;

  constructor(log: Log, isClustered: boolean) {
    this.isClustered = isClustered;
    this.log = log;
  }

  /**
   * Resolves when the replicated state is available, so that connecting clients find their sessions.
   *
   * Without a quorum the wait times out, because live messages can still be served. A migration from an older release
   * extends the wait as long as it makes progress. If the wait ends earlier, the store refuses persistent clients until
   * their sessions are there.
   */
  untilStored(store: Thread): Promise<void> {
    const { onReport } = store;
    // A store that has not reported yet is still opening its files, which says nothing about the others.
    let awaitsMajority = false;
    return new Promise(resolve => {
      this.startTimer = setTimeout(() => {
        this.setQuorum(!awaitsMajority);
        this.startTimer = undefined;
        resolve();
      }, STORED_MS_MAX);
      store.onReport = report => {
        onReport(report);
        if (report.kind === 'migrating') {
          this.isMigrating = true;
          awaitsMajority = this.isClustered;
          this.startTimer?.refresh();
        }
        if (report.kind === 'starting') {
          awaitsMajority = this.isClustered && !report.isCatchingUp;
          if (this.startTimer === undefined) this.setQuorum(!awaitsMajority);
        }
        if (report.kind === 'quorum') this.setQuorum(report.hasQuorum);
        if (report.kind !== 'stored') return;
        this.isMigrating = false;
        clearTimeout(this.startTimer);
        this.setQuorum(true);
        resolve();
      };
    });
  }

  private setQuorum(hasQuorum: boolean): void {
    if (hasQuorum === this.hasQuorum) return;
    this.hasQuorum = hasQuorum;
    if (hasQuorum) this.log.info({}, 'a majority answers again: sessions and retained messages are served');
    else this.log.warn({}, `${NO_QUORUM}; run "shoalmq cluster doctor"`);
  }

  /** Describes the missing quorum, or is undefined. Clients may still connect, because live messages need no quorum. */
  get reason(): string | undefined {
    return this.hasQuorum ? undefined : NO_QUORUM;
  }

  close(): void {
    clearTimeout(this.startTimer);
  }
}
