import type { Log } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import { INBOX_COMMAND } from '../../inbox/state/commands.js';
import { writeQueueExport, writeSessionExport } from '../../inbox/state/import.js';
import { writeStep } from '../../kv/coprocessor/import-progress.js';
import type { StoreRanges } from '../../store/store.js';
import type { V2Store } from './v2-store.js';

/** Handed in by one turn, before others have theirs. */
const TURN_MS = 20;
const SAY_MS = 5_000;
/** Then it is looked at what is done, and the rest is said again. */
const DONE_MS_MAX = 60_000;

/**
 * Hands the cluster what this node had stored by itself: first its retained messages, then its sessions, as fast as they are
 * kept. Each is a step, and the ranges know how many they have done (kv/coprocessor/import-progress.ts): so it ends when all are, and whatever is
 * lost on the way, or with this process, is said again and done once.
 *
 * Of two retained messages of a topic the newer one stays; of sessions see inbox/state/import.ts.
 */
export class Migration implements Closable {
  private readonly former: V2Store;
  private readonly ranges: StoreRanges;
  private readonly log: Log;
  private readonly nowMs: () => number;
  private readonly monotonicMs: () => number;
  private steps: Iterator<void> | undefined;
  private readonly tenants = new Set<string>();
  private messages = 0;
  private sessions = 0;
  /** Sessions, and further parts of their queues. */
  private parts = 0;
  private saidMs: number;
  /** All has been said; it is waited for. */
  private isGiven = false;
  isDone = false;

  constructor(
    former: V2Store,
    ranges: StoreRanges,
    log: Log,
    { nowMs, monotonicMs }: { readonly nowMs: () => number; readonly monotonicMs: () => number },
  ) {
    this.former = former;
    this.ranges = ranges;
    this.log = log;
    this.nowMs = nowMs;
    this.monotonicMs = monotonicMs;
    this.saidMs = monotonicMs();
    log.info(
      {},
      'taking over the sessions and retained messages of an older release; apply-0 and match-0 stay as they are',
    );
  }

  /** What the ranges have done of it. */
  get done(): number {
    const { ranges, former } = this;
    return ranges.retain.adopted(former.source) + ranges.inbox.adopted(former.source);
  }

  private *run(): Generator<void> {
    const { former, ranges } = this;
    const { source } = former;
    const messagesDone = ranges.retain.importedSteps(source);
    const partsDone = ranges.inbox.importedSteps(source);
    this.messages = this.sessions = this.parts = 0;
    for (const { tenant, message } of former.state.retained()) {
      this.tenants.add(tenant);
      if (++this.messages <= messagesDone) continue;
      ranges.retain.importMessage(source, this.messages, tenant, message);
      yield;
    }
    for (const { session, more } of former.state.sessions(this.nowMs())) {
      this.tenants.add(session.tenant);
      this.sessions++;
      if (++this.parts > partsDone) {
        ranges.inbox.submit(command =>
          writeSessionExport(writeStep(command.u8(INBOX_COMMAND.ADD), source, this.parts), session),
        );
        yield;
      }
      for (const entries of more) {
        if (++this.parts <= partsDone) continue;
        ranges.inbox.submit(command =>
          writeQueueExport(
            writeStep(command.u8(INBOX_COMMAND.ADD_QUEUED), source, this.parts),
            session,
            entries,
          ),
        );
        yield;
      }
    }
  }

  /** More can be said in the next turn. */
  get isReady(): boolean {
    return !this.isGiven && this.ranges.isStored && !this.ranges.holdsMuch;
  }

  /** To be called in each turn, before that of the ranges. */
  turn(): void {
    const endMs = this.monotonicMs() + TURN_MS;
    while (this.isReady && this.monotonicMs() < endMs) {
      this.steps ??= this.run();
      if (this.steps.next().done !== true) continue;
      this.isGiven = true;
      this.ranges.whenDone(() => this.end(), DONE_MS_MAX);
    }
    if (this.isDone || this.monotonicMs() - this.saidMs < SAY_MS) return;
    this.saidMs = this.monotonicMs();
    this.log.info({ done: this.done }, 'still taking over');
  }

  private end(): void {
    const { messages: retained, sessions, parts, former, done } = this;
    if (done < retained + parts) {
      // No majority took some of it in time.
      this.steps = undefined;
      this.isGiven = false;
      return;
    }
    former.done();
    this.isDone = true;
    const { placements } = this.ranges.inbox;
    const tenants = [...this.tenants].filter(tenant => placements?.isMovedOut(tenant));
    if (tenants.length > 0)
      this.log.warn(
        { tenants },
        'all is taken over but tenants of other groups: "shoalmq import" of a copy of the old directory brings them there',
      );
    else
      this.log.info(
        { retained, sessions },
        'all is taken over; the folders apply-0 and match-0 of the data directory can be removed',
      );
    void former.close();
  }

  /** What is not done is begun anew by the next start. */
  async close(): Promise<void> {
    if (!this.isDone) await this.former.close();
  }
}
