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
import type { Tenant } from '../message/tenant.js';
import type { Call } from '../peers/caller.js';
import type { StoreLoss } from '../peers/store-loss.js';
import { WrittenTopics } from './written-topics.js';

/** Sends a RETAIN_SET as if the message had arrived `lagMs` later. */
type Send = (publication: Publication, call: Call, lagMs: number) => void;

/** A write that may be sent again, and its place among the topics of its request. */
export interface Repeatable {
  readonly publication: Publication;
  readonly topics: WrittenTopics;
  readonly index: number;
}

function isNewest(write: Repeatable | null): write is Repeatable {
  return write !== null && !write.topics.isFollowed(write.index);
}

export class OvertakenWrites {
  /** Starts a comparison, which ends with `onTimeCompared`. Null on a standalone node, whose threads share one clock. */
  compareTime: (() => void) | null = null;
  private readonly drops: Drops;
  private readonly send: Send;
  /** The overtaken writes for which a comparison is under way, and those that must wait for the next one. */
  private compared: Write[] = [];
  private waiting: Write[] = [];
  private isComparing = false;

  constructor(drops: Drops, send: Send) {
    this.drops = drops;
    this.send = send;
  }

  /** Begins a request of a tenant. Returns null if no write is ever sent again. */
  beginRequest(tenant: Tenant): WrittenTopics | null {
    return this.compareTime === null ? null : new WrittenTopics(tenant);
  }

  /** Returns the call that takes the outcome of a write in place of `call`. */
  watch(repeatable: Repeatable | null, call: Call): Call {
    return new Write(this, call, repeatable);
  }

  /** Returns true if an answered write waits for a comparison. Otherwise it has ended. */
  onAnswered(write: Write): boolean {
    if (write.overtaken === OVERTAKEN.NO || !isNewest(write.repeatable)) {
      this.count(write);
      return false;
    }
    this.waiting.push(write);
    this.compareIfDue();
    return true;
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
      const { inner: call, repeatable } = write;
      const lagMs = isNewest(repeatable) ? lagAt(repeatable.publication.publishedAtMs, steps) : 0;
      if (lagMs > 0) this.send(repeatable!.publication, this.watch(null, call), lagMs);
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
  readonly repeatable: Repeatable | null;
  /** One of `OVERTAKEN`, as the reply has it. */
  overtaken: number = OVERTAKEN.NO;

  constructor(writes: OvertakenWrites, call: Call, repeatable: Repeatable | null) {
    this.writes = writes;
    this.inner = call;
    this.repeatable = repeatable;
  }

  onReply(status: Status, body: ByteReader): void {
    if (status === STATUS.OK) this.overtaken = peekOvertaken(body);
    if (!this.writes.onAnswered(this)) this.inner.onReply(status, body);
  }

  onLost(reason: StoreLoss): void {
    this.inner.onLost(reason);
  }
}
