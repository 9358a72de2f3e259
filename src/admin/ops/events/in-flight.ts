/** Remembers the followed messages that clients have not acknowledged, within a budget of memory. */

import type { FollowedPackets } from '../../../broker/mqtt/message/delivery-watcher.js';
import type {
  DeliveryEvent,
  FollowedMessage,
  UndeliveredReason,
} from '../../../common/contract/deliveries.js';
import { textLengthOf } from './followed-topics.js';

export type Report = (
  event: DeliveryEvent['event'],
  message: FollowedMessage,
  reason?: UndeliveredReason,
) => void;

interface Sent {
  readonly message: FollowedMessage;
  /** True if a stored session keeps the message, or another member of its shared group gets it when this one leaves. */
  readonly outlastsConnection: boolean;
}

/** The size of a remembered message, without its texts. */
const SENT_BYTES = 256;
/** A thread's budget is this share of `limits.connectedQueuesBytesMax`, and at least the minimum. */
const BUDGET_SHARE = 1 / 16;
const BUDGET_BYTES_MIN = 2 ** 20;

/**
 * When the budget is used up, a client that holds more than an equal share gets its next message only after an
 * acknowledgement. Its messages wait in its queue meanwhile. A client that holds nothing never waits.
 */
export class InFlightBudget {
  private readonly limits: { readonly connectedQueuesBytesMax: number };
  private usedBytes = 0;
  private clients = 0;

  constructor(limits: InFlightBudget['limits']) {
    this.limits = limits;
  }

  /** Counts a change in the bytes that one client holds. */
  resize(beforeBytes: number, afterBytes: number): void {
    this.usedBytes += afterBytes - beforeBytes;
    this.clients += Math.sign(afterBytes) - Math.sign(beforeBytes);
  }

  isExceededBy(clientBytes: number): boolean {
    const bytesMax = Math.max(BUDGET_BYTES_MIN, this.limits.connectedQueuesBytesMax * BUDGET_SHARE);
    return this.usedBytes > bytesMax && clientBytes * this.clients > bytesMax;
  }
}

export class InFlight implements FollowedPackets {
  private readonly byPacketId = new Map<number, Sent>();
  private readonly budget: InFlightBudget;
  private readonly report: Report;
  private bytes = 0;

  constructor(budget: InFlightBudget, report: Report) {
    this.budget = budget;
    this.report = report;
  }

  get isFull(): boolean {
    return this.budget.isExceededBy(this.bytes);
  }

  add(packetId: number, sent: Sent): void {
    this.resize(this.bytes + bytesOf(sent) - bytesOf(this.byPacketId.get(packetId)));
    this.byPacketId.set(packetId, sent);
  }

  acknowledged(packetId: number, reasonCode: number): void {
    const sent = this.byPacketId.get(packetId);
    if (sent === undefined) return;
    this.byPacketId.delete(packetId);
    this.resize(this.bytes - bytesOf(sent));
    if (reasonCode < 0x80) this.report('delivered', sent.message);
    else this.report('undelivered', sent.message, 'refused');
  }

  abandon(): void {
    for (const { message, outlastsConnection } of this.byPacketId.values())
      if (!outlastsConnection) this.report('undelivered', message, 'session_gone');
    this.byPacketId.clear();
    this.resize(0);
  }

  private resize(bytes: number): void {
    this.budget.resize(this.bytes, bytes);
    this.bytes = bytes;
  }
}

function bytesOf(sent: Sent | undefined): number {
  return sent === undefined ? 0 : SENT_BYTES + textLengthOf(sent.message);
}
