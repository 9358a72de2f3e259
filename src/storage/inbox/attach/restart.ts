import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import { SERVICE } from '../../kv/keys.js';
import { type Boundary, wholeService } from '../../kv/kv.js';
import { STEP_UNITS } from '../../kv/propose/due-work.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import { type RangeProposer, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { READ } from '../format/read-kinds.js';
import {
  detachLeftCommand,
  detachLostCommand,
  detachStoreCommand,
  readAttachments,
  writeAttachments,
} from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { NEVER_EXPIRES, type SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';

export interface RestartContext {
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly reads: RangeReads;
  readonly previousStop?: NodeStop | undefined;
  store(): number;
  sessions(): Sessions;
  nowMs(): number;
}

/** Commands of an earlier incarnation may still be applied for a minute, so the ranges are asked again and again. */
const ROUND_SECONDS: ReadonlySet<number> = new Set([1, 2, 3, 5, 8, 12, 20, 35, 60]);

/**
 * READ.EARLIER has the body: u53 incarnation, [u53 time of the previous stop]. Its response begins with one of these
 * kinds and u8 isAlone.
 */
const EARLIER = {
  NONE: 0,
  /** Some attachments follow. */
  LOST: 1,
  /** Some sessions follow, each as u53 attachment and u32 seconds until its expiry. */
  LEFT: 2,
} as const;
/** A DETACH_STORE for this store detaches nothing, and only restarts the grace of deferred wills. */
const NO_STORE = 0;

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
    const { proposer, reads, previousStop } = this.context;
    const body = new ByteWriter(16).u53(proposer.incarnation);
    if (previousStop !== undefined) body.u53(previousStop.atMs);
    this.openRounds++;
    reads.requestEach(
      { kind: READ.EARLIER, span: within, body: body.view(), timeoutMs: Number.POSITIVE_INFINITY },
      ({ span, body }) => this.onResponse(span, new ByteReader(body), isFirst),
      () => this.openRounds--,
    );
  }

  private onResponse(span: Boundary, response: ByteReader, isFirst: boolean): void {
    const { proposer, previousStop } = this.context;
    const nowMs = this.context.nowMs();
    const kind = response.u8();
    // Deferred wills must get their new grace period before they are due, so they cannot wait for steps.
    const isAlone = response.u8() === 1 && isFirst;
    const detachStore = (store: number) =>
      proposer.submitIn(
        span,
        detachStoreCommand({ store, incarnation: proposer.incarnation, nowMs, isAlone }),
      );
    if (kind === EARLIER.LEFT) {
      if (isAlone) detachStore(NO_STORE);
      const commands: Uint8Array[] = [];
      while (response.remaining > 0) {
        const session = { attachment: response.u53(), expirySeconds: response.u32() };
        commands.push(detachLeftCommand(session, previousStop!.defersWills, nowMs));
      }
      this.detachSome(span, commands);
    } else if (response.remaining > 0 && !isAlone)
      this.detachSome(span, [detachLostCommand({ nowMs, attachments: readAttachments(response) })]);
    else if (kind === EARLIER.LOST || isAlone) detachStore(this.context.store());
  }

  /** Asks for the next sessions only when these are detached, so that the range serves other clients in between. */
  private detachSome(span: Boundary, commands: readonly Uint8Array[]): void {
    const all = new WaitGroup(() => this.request(false, span));
    for (const command of commands)
      this.context.proposer.scatter(
        new RangeRequest(NO_CALLER, 0, command),
        span,
        part => part.raw(command),
        all.add(),
      );
    all.close();
  }

  private describe({ from, body, replica, respond }: ServedRead): void {
    const request = new ByteReader(body);
    const incarnation = request.u53();
    const { meta } = replica.state!.coprocessor as InboxCoprocessor;
    const { members } = replica.descriptor!;
    const { attached, gateways, deferredWills } = this.context.sessions();
    const earlier: SessionRecord[] = [];
    for (const session of gateways.hasOtherIncarnation(from, incarnation) ? attached.values() : []) {
      if (session.store !== from || session.storeIncarnation === incarnation || !meta.holds(session))
        continue;
      if (earlier.push(session) === STEP_UNITS) break;
    }
    // No client could reconnect while the range's only store was down.
    const isAlone = members.every(({ store }) => store === from) && deferredWills.size > 0;
    const kind = earlier.length === 0 ? EARLIER.NONE : request.remaining > 0 ? EARLIER.LEFT : EARLIER.LOST;
    const response = new ByteWriter(64).u8(kind).u8(Number(isAlone));
    if (kind === EARLIER.LEFT) {
      const [stoppedMs, nowMs] = [request.u53(), this.context.nowMs()];
      for (const session of earlier)
        response.u53(session.attachment).u32(secondsLeft(session, stoppedMs, nowMs));
    } else
      writeAttachments(
        response,
        earlier.map(({ attachment }) => attachment),
      );
    respond(response.view());
  }
}

/**
 * Returns the rest of an expiry interval that began at a stop. A session can be younger than the stop if a release
 * that ignores the record of the stop has run in between.
 */
function secondsLeft(
  { expirySeconds, connectedMs }: SessionRecord,
  stoppedMs: number,
  nowMs: number,
): number {
  if (expirySeconds === NEVER_EXPIRES || connectedMs > stoppedMs) return expirySeconds;
  return Math.max(0, expirySeconds - Math.floor(Math.max(0, nowMs - stoppedMs) / 1000));
}
