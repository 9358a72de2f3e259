import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { SERVICE } from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import type { RangeProposer } from '../../kv/propose/range-proposer.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { READ } from '../format/read-kinds.js';
import { detachStoreCommand } from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { SessionRecord } from '../state/session-record.js';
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

  private request(isFirst: boolean): void {
    const { proposer, reads, store, nowMs } = this.context;
    const body = new ByteWriter(8).u53(proposer.incarnation).view();
    this.openRounds++;
    reads.requestEach(
      { kind: READ.EARLIER, span: wholeService(SERVICE.SESSIONS), body, timeoutMs: Number.POSITIVE_INFINITY },
      ({ span, body: [hasAny, hasDeferred] }) => {
        const isAlone = isFirst && hasDeferred === 1;
        if (hasAny === 0 && !isAlone) return;
        const { incarnation } = proposer;
        proposer.submitIn(span, detachStoreCommand({ store: store(), incarnation, nowMs: nowMs(), isAlone }));
      },
      () => this.openRounds--,
    );
  }

  private describe({ from, body, replica, respond }: ServedRead): void {
    const incarnation = new ByteReader(body).u53();
    const { meta } = replica.state!.coprocessor as InboxCoprocessor;
    const { attached, gateways, deferredWills } = this.context.sessions();
    const isEarlier = (session: SessionRecord) =>
      session.store === from && session.storeIncarnation !== incarnation && meta.holds(session);
    const hasAny = gateways.hasOtherIncarnation(from, incarnation) && [...attached.values()].some(isEarlier);
    // No client could reconnect while the range's only store was down.
    const isAlone =
      replica.descriptor!.members.every(({ store }) => store === from) && deferredWills.size > 0;
    respond(Uint8Array.of(Number(hasAny), Number(isAlone)));
  }
}
