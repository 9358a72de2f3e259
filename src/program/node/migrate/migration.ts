import type { Log } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { INBOX_COMMAND } from '../../../storage/inbox/format/commands.js';
import { writeQueueExport, writeSessionExport } from '../../../storage/inbox/format/import-commands.js';
import { writeStep } from '../../../storage/kv/coprocessor/import-progress.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import type { StoreRanges } from '../../../storage/store/store.js';
import type { V2Store } from './v2-store.js';

/** How long one turn may submit migration steps before it yields to other work. */
const TURN_MS = 20;
const SURVEY_MS = 1_000;
const PROGRESS_LOG_MS = 5_000;
/** After this time-out the migration checks its progress and submits the missing steps again. */
const DONE_MS_MAX = 60_000;

/**
 * Migrates this node's v2 store into the replicated ranges: first the retained messages, then the sessions, as fast as
 * the ranges commit them. Each item is a numbered step, and the ranges record how many steps they have applied
 * (kv/coprocessor/import-progress.ts). A step that is lost in transit or in a crash is submitted again and applied only
 * once.
 *
 * If a topic has two retained messages, the newer one stays. inbox/state/import.ts decides between two sessions.
 */
export class Migration implements Closable {
  private readonly v2Store: V2Store;
  private readonly ranges: StoreRanges;
  private readonly log: Log;
  private readonly nowMs: () => number;
  private readonly monotonicMs: () => number;
  private steps: Iterator<void> | undefined;
  private readonly tenants = new Set<string>();
  private messages = 0;
  private sessions = 0;
  /** Counts the steps for sessions: one for each session and one for each further part of its queue. */
  private parts = 0;
  /** The number of these steps that all ranges are known to have applied, and the time at which to ask again. */
  private partsDone = 0;
  private surveyMs = 0;
  private loggedMs: number;
  /** All steps have been submitted, and the migration waits for them to be applied. */
  private isSubmitted = false;
  isDone = false;

  constructor(
    v2Store: V2Store,
    ranges: StoreRanges,
    log: Log,
    { nowMs, monotonicMs }: { readonly nowMs: () => number; readonly monotonicMs: () => number },
  ) {
    this.v2Store = v2Store;
    this.ranges = ranges;
    this.log = log;
    this.nowMs = nowMs;
    this.monotonicMs = monotonicMs;
    this.loggedMs = monotonicMs();
    ranges.inbox.requests.claims.refusesSessions = true;
    log.info(
      {},
      'migrating the sessions and retained messages of an older release; apply-0 and match-0 stay as they are',
    );
  }

  /** The number of steps that the ranges have applied. */
  get done(): number {
    const { ranges, v2Store } = this;
    return ranges.retain.importedSteps(v2Store.source) + this.partsDone;
  }

  /** Asks the ranges of sessions for their progress, and then calls `next`, also if some do not answer. */
  private survey(next: () => void): void {
    this.ranges.survey.progress(SERVICE.SESSIONS, { source: this.v2Store.source }, progress => {
      this.partsDone = Math.max(this.partsDone, progress?.steps ?? 0);
      next();
    });
  }

  private *run(): Generator<void> {
    const { v2Store, ranges } = this;
    const { source } = v2Store;
    const messagesDone = ranges.retain.importedSteps(source);
    const partsDone = Math.max(this.partsDone, ranges.inbox.importedSteps(source));
    this.messages = this.sessions = this.parts = 0;
    for (const { tenant, message } of v2Store.state.retained()) {
      this.tenants.add(tenant);
      if (++this.messages <= messagesDone) continue;
      ranges.retain.importMessage(source, this.messages, tenant, message);
      yield;
    }
    for (const { session, more } of v2Store.state.sessions(this.nowMs())) {
      this.tenants.add(session.tenant);
      this.sessions++;
      if (++this.parts > partsDone) {
        ranges.inbox.requests.submit(command =>
          writeSessionExport(writeStep(command.u8(INBOX_COMMAND.ADD), source, this.parts), session),
        );
        yield;
      }
      for (const entries of more) {
        if (++this.parts <= partsDone) continue;
        ranges.inbox.requests.submit(command =>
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

  /** Whether the next turn can submit more steps. */
  get isReady(): boolean {
    return !this.isSubmitted && this.ranges.isStored && !this.ranges.hasBacklog;
  }

  /** Submits the next steps. Call it in every turn, before the turn of the ranges. */
  turn(): void {
    const endMs = this.monotonicMs() + TURN_MS;
    while (this.isReady && this.monotonicMs() < endMs) {
      this.steps ??= this.run();
      if (this.steps.next().done !== true) continue;
      this.isSubmitted = true;
      this.ranges.whenDone(() => this.survey(() => this.end()), DONE_MS_MAX);
    }
    if (!this.isDone && this.monotonicMs() >= this.surveyMs) {
      this.surveyMs = this.monotonicMs() + SURVEY_MS;
      this.survey(() => undefined);
    }
    if (this.isDone || this.monotonicMs() - this.loggedMs < PROGRESS_LOG_MS) return;
    this.loggedMs = this.monotonicMs();
    this.log.info({ done: this.done }, 'still migrating');
  }

  private end(): void {
    const { messages: retained, sessions, parts, v2Store, done } = this;
    if (done < retained + parts) {
      // Some steps were not committed in time, so the migration resumes from the recorded progress.
      this.steps = undefined;
      this.isSubmitted = false;
      return;
    }
    v2Store.markMigrated();
    this.isDone = true;
    this.ranges.inbox.requests.claims.refusesSessions = false;
    const { placements } = this.ranges.retain;
    const tenants = [...this.tenants].filter(tenant => placements?.isMovedOut(tenant));
    if (tenants.length > 0)
      this.log.warn(
        { tenants },
        'the migration is complete except for tenants of other store groups; run "shoalmq import" on a copy of the old directory to import them',
      );
    else
      this.log.info(
        { retained, sessions },
        'the migration is complete; the folders apply-0 and match-0 of the data directory can be removed',
      );
    void v2Store.close();
  }

  /** Closes the v2 store. The next start resumes an unfinished migration. */
  async close(): Promise<void> {
    if (!this.isDone) await this.v2Store.close();
  }
}
