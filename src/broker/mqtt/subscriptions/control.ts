import { REASON } from '../../codec/codec.js';
import type { Connection } from '../connection/connection.js';
import { explainRefusals } from '../connection/reason-string.js';
import { OrderedStep } from '../retained/output-order.js';
import type { Session } from '../session/session.js';

/**
 * A SUBSCRIBE or UNSUBSCRIBE, ordered among its client's messages. It waits for earlier PUBLISH packets. Later ones
 * wait for its acknowledgement, because they may be requests whose response must find the subscription. Its filters are
 * handled in consecutive parts of `filtersPerSubscribeMax`, so that thousands of filters do not block other clients for
 * long.
 *
 * A session's packets change its subscriptions in their order: a packet handles its first part only when the previous one
 * has handled its last. They still wait at the same time for the authorizer, the routes and the store.
 */
export abstract class Control extends OrderedStep {
  declare protected readonly session: Session;
  protected readonly codes: number[] = [];
  /** Receives the reason codes of a request that an operator has made for the client. No acknowledgement is sent then. */
  onFinished: ((codes: readonly number[]) => void) | null = null;
  private isRunning = false;
  private shouldProceed = false;
  private readonly filterCount: number;
  /** True while an earlier packet has unhandled filters. */
  private isBlocked = false;
  /** The packet that this one blocks. */
  private successor: Control | null = null;

  constructor(session: Session, filterCount: number, bytes: number) {
    super(session);
    this.filterCount = filterCount;
    this.costBytes += bytes;
    if (session.lastUnhandledControl instanceof Control) {
      session.lastUnhandledControl.successor = this;
      this.isBlocked = true;
    }
    session.lastUnhandledControl = this;
    session.connection.controlBegan();
  }

  begin(): void {
    this.proceed();
  }

  /** Continues with the next part. The previous part, if any, is in effect. */
  protected proceed(): void {
    this.shouldProceed = true;
    for (let control = this.run(); control !== null;) control = control.run();
  }

  /** Handles the parts that need not wait. Returns the next packet if that is no longer blocked. */
  private run(): Control | null {
    if (this.isRunning || this.isBlocked) return null;
    const { session, codes, filterCount } = this;
    const { filtersPerSubscribeMax } = session.io.limits;
    this.isRunning = true;
    // A part may take effect synchronously. The loop avoids a recursion as deep as the number of parts.
    while (this.shouldProceed) {
      this.shouldProceed = false;
      const handover = session.storedQueue?.handover;
      const paths = session.storedQueue?.qos0Paths;
      if (handover) handover.whenEnded(() => this.proceed());
      else if (session.ended || codes.length === filterCount) this.finish();
      else if (paths?.delaysChanges) paths.delayChange(() => this.proceed());
      else this.handlePart(codes.length, Math.min(codes.length + filtersPerSubscribeMax, filterCount));
    }
    this.isRunning = false;
    return this.isReady || codes.length === filterCount ? this.unblockSuccessor() : null;
  }

  private unblockSuccessor(): Control | null {
    const { session, successor } = this;
    if (session.lastUnhandledControl === this) session.lastUnhandledControl = null;
    if (successor !== null) successor.isBlocked = false;
    this.successor = null;
    return successor;
  }

  private finish(): void {
    const { session } = this;
    if (!session.ended) this.conclude();
    this.onFinished?.(this.codes);
    this.isReady = true;
    this.endIfDone();
    session.resumeOrdered();
    session.connection.controlEnded();
    session.turns.endTurn();
  }

  /** Handles the filters from `start` up to `end`, adds their codes, and calls `proceed` when they are in effect. */
  protected abstract handlePart(start: number, end: number): void;

  /** Reports the changes, which are all in effect. The response follows in its turn. */
  protected abstract conclude(): void;
}

/**
 * Returns the Reason String for refused filters, unless the client has declined problem information [MQTT-3.1.2-29].
 */
export function explanation(
  connection: Connection,
  codes: readonly number[],
  reasons?: ReadonlyMap<number, string>,
): string | undefined {
  return connection.version === 5 && connection.wantsProblems ? explainRefusals(codes, reasons) : undefined;
}

/**
 * Sends SUBACK or UNSUBACK, or closes the connection if the packet exceeds the client's Maximum Packet Size
 * [MQTT-3.1.2-24].
 */
export function respond(session: Session, type: number, bytes: Buffer | null): void {
  const { connection } = session;
  if (bytes === null)
    connection.fail(
      REASON.packetTooLarge,
      'MQTT-3.1.2-24',
      'the acknowledgement exceeds the Maximum Packet Size of the client',
    );
  else connection.sendPacket(type, bytes);
}
