import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { SERVICE } from '../../kv/keys.js';
import { type Boundary, wholeService } from '../../kv/kv.js';
import { STEP_UNITS } from '../../kv/propose/due-work.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { DETACH_LOST_VERSION } from '../../kv/replicated/records.js';
import { READ } from '../format/read-kinds.js';
import {
  detachLostCommand,
  detachStoreCommand,
  readAttachments,
  writeAttachments,
} from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Sessions } from '../state/sessions.js';

export interface RestartContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly reads: RangeReads;
  store(): number;
  sessions(): Sessions;
  nowMs(): number;
}

/** Commands of an earlier incarnation may still be applied for a minute, so the ranges are asked again and again. */
const ROUND_SECONDS: ReadonlySet<number> = new Set([1, 2, 3, 5, 8, 12, 20, 35, 60]);

/**
 * Detaches the sessions of this thread's earlier incarnations, in all ranges. It proposes nothing to a range that has
 * none: if two ranges were bootstrapped separately, only one that was never written to can be discarded.
 */
export class Restart {
  private readonly context: RestartContext;
  private seconds = 0;
  /** The number of rounds that a range has yet to answer. */
  private openRounds = 0;

  constructor(context: RestartContext) {
    this.context = context;
    context.reads.serve(READ.EARLIER, read => this.describe(read));
  }

  /** Asks all ranges. Call it once, when they are known. */
  begin(): void {
    this.request(true);
  }

  /** Call it once a second after `begin`. */
  second(): void {
    if (ROUND_SECONDS.has(++this.seconds)) this.request(false);
  }

  /** True if all ranges have answered the rounds so far, and have applied what this store has proposed. */
  get isSettled(): boolean {
    return this.openRounds === 0 && this.context.proposer.isEmpty;
  }

  private request(isFirst: boolean, within = wholeService(SERVICE.SESSIONS)): void {
    const { proposer, reads, store, nowMs } = this.context;
    const { incarnation } = proposer;
    const body = new ByteWriter(8).u53(incarnation).view();
    this.openRounds++;
    reads.requestEach(
      { kind: READ.EARLIER, span: within, body, timeoutMs: Number.POSITIVE_INFINITY },
      ({ span, body }) => {
        const response = new ByteReader(body);
        const hasAny = response.u8() === 1;
        const isAlone = response.u8() === 1 && isFirst;
        const attachments = readAttachments(response);
        // Deferred wills must get their new grace period before they are due, so they cannot wait for steps.
        if (attachments.length > 0 && !isAlone) this.detachSome(span, attachments);
        else if (hasAny || isAlone)
          proposer.submitIn(
            span,
            detachStoreCommand({ store: store(), incarnation, nowMs: nowMs(), isAlone }),
          );
      },
      () => this.openRounds--,
    );
  }

  /** Asks for the next sessions only when these are detached, so that the range serves other clients in between. */
  private detachSome(span: Boundary, attachments: readonly number[]): void {
    const command = detachLostCommand({ nowMs: this.context.nowMs(), attachments });
    this.context.proposer.scatter(
      new RangeRequest(NO_CALLER, 0, command),
      span,
      part => part.raw(command),
      () => this.request(false, span),
    );
  }

  private describe({ from, body, replica, respond }: ServedRead): void {
    const incarnation = new ByteReader(body).u53();
    const { meta } = replica.state!.coprocessor as InboxCoprocessor;
    const { members, version } = replica.descriptor!;
    const { attached, gateways, deferredWills } = this.context.sessions();
    const earlier: number[] = [];
    for (const session of gateways.hasOtherIncarnation(from, incarnation) ? attached.values() : []) {
      if (session.store !== from || session.storeIncarnation === incarnation || !meta.holds(session))
        continue;
      if (earlier.push(session.attachment) === STEP_UNITS) break;
    }
    // No client could reconnect while the range's only store was down.
    const isAlone = members.every(({ store }) => store === from) && deferredWills.size > 0;
    const response = new ByteWriter(64).u8(Number(earlier.length > 0)).u8(Number(isAlone));
    respond(writeAttachments(response, version >= DETACH_LOST_VERSION ? earlier : []).view());
  }
}
