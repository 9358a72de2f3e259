/**
 * Handles the retained messages that the store has not kept, because their topics had messages with later times.
 *
 * That is right if the broker has delayed the message. But its time may also be too early: a node whose machine was paused,
 * or whose clock is slower than another's, lags until it next hears gossip. Replicas have no clock and cannot tell the
 * difference. So the node compares its time with all others before it answers the publisher. If it was behind when the
 * message arrived, it sends the message once more with the corrected time. A message that loses for good is counted.
 *
 * Wills are never sent again, because their order follows from the connections (contract/fence.ts). Nor is a message
 * that this thread has followed with another on its topic, or an ordinary one at QoS 0, of which no copy is kept.
 */
import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { lagAt, type TimeStep } from '../../../common/base/common-time.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { OVERTAKEN, peekOvertaken } from '../../../common/contract/retain.js';
import type { Drops } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Call } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';

/** Sends a RETAIN_SET as if the message had arrived `lagMs` later. */
type Send = (publication: Publication, call: Call, lagMs: number) => void;

export class OvertakenWrites {
  /** Starts a comparison, which ends with `onTimeCompared`. Null on a standalone node, whose threads share one clock. */
  compareTime: (() => void) | null = null;
  private readonly drops: Drops;
  private readonly send: Send;
  /** The unanswered writes that may be sent again, by tenant and topic. */
  private readonly newest = new Map<string, Write>();
  /** The overtaken writes for which a comparison is under way, and those that must wait for the next one. */
  private compared: Write[] = [];
  private waiting: Write[] = [];
  private isComparing = false;

  constructor(drops: Drops, send: Send) {
    this.drops = drops;
    this.send = send;
  }

  /** Returns the call to use in place of `call`. `isKept` says that the publication stays unchanged until the reply. */
  watch(publication: Publication, call: Call, isKept: boolean): Call {
    const { kind, deduplicationId, topic } = publication;
    const mayRepeat = isKept && this.compareTime !== null && !kind.isWill && deduplicationId === 0;
    if (!mayRepeat && this.newest.size === 0) return this.counting(call);
    const key = `${topic!.tenant.name}\0${topic!.name}`;
    const write = new Write(this, call, mayRepeat ? publication : null, key);
    if (mayRepeat) this.newest.set(key, write);
    else this.newest.delete(key);
    return write;
  }

  /** Like `watch`, for a message that is never sent again and that overtakes no watched one. */
  counting(call: Call): Call {
    return new Write(this, call, null, '');
  }

  /** Returns true if the write waits for a comparison. Otherwise it has ended. */
  onEnd(write: Write): boolean {
    const isNewest = write.publication !== null && this.newest.get(write.key) === write;
    if (write.overtaken !== OVERTAKEN.NO && isNewest) {
      this.waiting.push(write);
      this.compareIfDue();
      return true;
    }
    if (isNewest) this.newest.delete(write.key);
    this.count(write);
    return false;
  }

  private count({ overtaken }: Write): void {
    if (overtaken === OVERTAKEN.YES) this.drops.count('retain_overtaken');
  }

  private compareIfDue(): void {
    if (this.isComparing || this.waiting.length === 0) return;
    this.isComparing = true;
    this.compared = this.waiting.splice(0);
    this.compareTime!();
  }

  onTimeCompared(steps: readonly TimeStep[]): void {
    for (const write of this.compared.splice(0)) {
      const { publication, key, inner: call } = write;
      const isNewest = this.newest.get(key) === write;
      const lagMs = isNewest ? lagAt(publication!.publishedAtMs, steps) : 0;
      if (isNewest) this.newest.delete(key);
      if (lagMs > 0) this.send(publication!, new Write(this, call, null, key), lagMs);
      else {
        this.count(write);
        call.onReply(STATUS.OK, new ByteReader(NO_BYTES));
      }
    }
    this.isComparing = false;
    this.compareIfDue();
  }
}

class Write implements Call {
  private readonly writes: OvertakenWrites;
  readonly inner: Call;
  /** Null if the message is not to be sent again. */
  readonly publication: Publication | null;
  readonly key: string;
  /** One of `OVERTAKEN`, as the reply has it. */
  overtaken: number = OVERTAKEN.NO;

  constructor(writes: OvertakenWrites, call: Call, publication: Publication | null, key: string) {
    this.writes = writes;
    this.inner = call;
    this.publication = publication;
    this.key = key;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.OK) this.overtaken = peekOvertaken(body);
    if (!this.writes.onEnd(this)) this.inner.onReply(status, body);
  }

  onLost(reason: StoreLoss): void {
    this.writes.onEnd(this);
    this.inner.onLost(reason);
  }
}
