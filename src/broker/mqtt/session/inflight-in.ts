import { assert } from '../../../common/base/assert.js';
import { ANSWER, type Answers } from '../../../common/contract/inbox.js';
import { REASON } from '../../codec/codec.js';
import type { Publication } from '../message/publication.js';

/** A client that still publishes this long after a refusal has received it. */
const REFUSAL_KEPT_MS = 60_000;
const RELEASED_MAX = 256;

/**
 * Tracks the unfinished QoS 1 and 2 messages from one client. It counts them against the broker's Receive Maximum, and
 * records QoS 2 packet ids so that a resent message is published only once [MQTT-4.3.3-10].
 */
export class InflightIn {
  /** Messages begun on this connection that count against Receive Maximum (MQTT 5, 4.9). */
  open = 0;
  /** QoS 2 packet ids that are not released. */
  private received: Set<number> | null = null;
  /**
   * The unreleased ids from an earlier connection. They do not count in `open`, because each connection starts with a
   * full quota.
   */
  private restored: Set<number> | null = null;
  /** The unreleased ids whose PUBREC has not been sent yet. */
  private pending: Set<number> | null = null;
  /** The unreleased ids of the messages that no receiver has taken. */
  private untaken: Set<number> | null = null;
  /**
   * The ids whose refusal the store keeps, with the monotonic time of each, oldest first. No packet confirms a refusal, so
   * the client may yet repeat such a message.
   */
  private refused: Map<number, number> | null = null;

  get unreleasedCount(): number {
    return this.received?.size ?? 0;
  }

  /** Restores the QoS 2 packet ids that an earlier connection left unreleased, and those that it was refused. */
  restore(packetIds: readonly number[], answers: Answers = []): void {
    assert(this.open === 0 && this.received === null, 'packet ids are restored before the first message');
    for (const [packetId, answer] of answers)
      if (answer === ANSWER.REFUSED) this.keepRefusal(packetId, Number.NEGATIVE_INFINITY);
      else (this.untaken ??= new Set()).add(packetId);
    if (packetIds.length === 0) return;
    this.received = new Set(packetIds);
    this.restored = new Set(packetIds);
  }

  /** Returns whether a QoS 2 message with this id was received and is not released yet. */
  hasReceived(packetId: number): boolean {
    return this.received?.has(packetId) ?? false;
  }

  /** Returns whether the QoS 2 message with this id was received on an earlier connection. */
  isRestored(packetId: number): boolean {
    return this.restored?.has(packetId) ?? false;
  }

  /** Returns whether a receiver has taken the unreleased message with this id. */
  isTaken(packetId: number): boolean {
    return this.untaken?.has(packetId) !== true;
  }

  get hasRefusals(): boolean {
    return this.refused !== null;
  }

  keepRefusal(packetId: number, nowMs: number): void {
    (this.refused ??= new Map()).set(packetId, nowMs);
  }

  /** Forgets the refusal of the last message with this id. Returns false if there is none. */
  takeRefusal(packetId: number): boolean {
    return this.refused!.delete(packetId);
  }

  /**
   * Forgets some of the refusals that the client has received, and returns their ids. Call it for a new message: a client
   * sends none before it has repeated the unanswered ones of its earlier connections [MQTT-4.6.0-1].
   */
  takeOldRefusals(nowMs: number): number[] {
    const refused = this.refused!;
    const old: number[] = [];
    for (const [packetId, refusedMs] of refused) {
      if (nowMs - refusedMs < REFUSAL_KEPT_MS || old.length === RELEASED_MAX) break;
      refused.delete(packetId);
      old.push(packetId);
    }
    if (refused.size === 0) this.refused = null;
    return old;
  }

  /** Returns whether the PUBREC for this id is still to be sent. */
  isPending(packetId: number): boolean {
    return this.pending?.has(packetId) ?? false;
  }

  /** Counts a newly received message. */
  begin(qos: number, packetId: number): void {
    this.open++;
    if (qos === 2) (this.received ??= new Set()).add(packetId);
  }

  /** Records the id of a QoS 2 packet that joins a batch, which counts it in `open`. Returns false if the id is in use. */
  join(packetId: number): boolean {
    const { size } = this.received!;
    return this.received!.add(packetId).size > size;
  }

  /** Records that the PUBREC for a QoS 2 message cannot be sent yet. */
  wait(packetId: number): void {
    (this.pending ??= new Set()).add(packetId);
  }

  /**
   * Records that PUBACK or PUBREC is sent. A PUBACK, or a PUBREC with an error code, finishes the message (MQTT 5,
   * 4.9).
   */
  respond(qos: number, packetId: number, reasonCode: number): void {
    if (qos === 2) this.pending?.delete(packetId);
    if (qos === 1) this.close();
    else if (reasonCode >= 0x80) this.release(packetId);
    else if (reasonCode === REASON.noMatchingSubscribers) (this.untaken ??= new Set()).add(packetId);
  }

  /** Like `respond`, for all messages of a batch that has succeeded. */
  respondToAll(batch: Publication): void {
    if (batch.qos === 1) this.close(batch.count);
    else
      for (let at = 0; at < batch.count && this.pending?.size; at++)
        this.pending.delete(batch.packetIdAt(at));
  }

  /** Finishes a QoS 2 message, so that the client may use its packet id again. */
  release(packetId: number): void {
    if (this.received === null || !this.received.delete(packetId)) return;
    this.untaken?.delete(packetId);
    if (this.restored === null || !this.restored.delete(packetId)) this.close();
  }

  /** Finishes messages whose packet ids are not recorded, which is true of all at QoS 1. */
  private close(count = 1): void {
    this.open -= count;
    assert(this.open >= 0, 'only a message that has begun can finish');
  }
}
