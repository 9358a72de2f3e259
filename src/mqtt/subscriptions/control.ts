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
 */
export abstract class Control extends OrderedStep {
  declare protected readonly session: Session;
  protected readonly codes: number[] = [];
  /** Receives the reason codes of a request that an operator has made for the client. No acknowledgement is sent then. */
  onFinished: ((codes: readonly number[]) => void) | null = null;
  private isRunning = false;
  private shouldProceed = false;

  constructor(session: Session, bytes: number) {
    super(session);
    this.costBytes += bytes;
    session.connection.controlBegan();
  }

  begin(): void {
    this.proceed();
  }

  /** Continues with the next part. The previous part, if any, is in effect. */
  protected proceed(): void {
    this.shouldProceed = true;
    if (this.isRunning) return;
    this.isRunning = true;
    // A part may take effect synchronously. The loop avoids a recursion as deep as the number of parts.
    while (this.shouldProceed) {
      this.shouldProceed = false;
      const handover = this.session.storedQueue?.handover;
      if (handover) handover.whenEnded(() => this.proceed());
      else if (this.session.ended || !this.handlePart(this.codes.length)) this.finish();
    }
    this.isRunning = false;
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

  /**
   * Handles the part that begins at filter `start`, and calls `proceed` when it is in effect. Returns false if no
   * filter is left.
   */
  protected abstract handlePart(start: number): boolean;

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
