import { isNewer } from '../../common/contract/fence.js';
import { plainFence, type RetainFence, type RetainReader } from '../../common/contract/retain.js';
import { isPostdated } from './fence.js';

type ReadStored = (tenant: string, topic: Uint8Array) => Uint8Array | undefined;

/**
 * Corrects the time of a request before it is proposed. Replicas have no clock, so they cannot tell a message that has been
 * delayed from one that was published after the time had gone back (fence.ts).
 */
export class RequestTimes {
  private readonly nowMs: () => number;
  /** Null on a lone node. Its messages yield only to the statuses of the next second, so it saves this read. */
  private readonly readStored: ReadStored | null;
  private latestMs = 0;

  constructor(nowMs: () => number, readStored: ReadStored | null) {
    this.nowMs = nowMs;
    this.readStored = readStored;
  }

  /** Returns the fence that a request needs instead of its own, if any. */
  correctedFence(request: RetainReader): RetainFence | undefined {
    const { message, fence } = request;
    const nowMs = this.nowMs();
    this.latestMs = Math.max(this.latestMs, nowMs);
    if (fence !== undefined) return isNewer(nowMs, fence.sentMs) ? { ...fence, sentMs: nowMs } : undefined;
    if (this.hasGoneBack(request, nowMs)) return plainFence(0);
    return isNewer(nowMs, message.publishedAtMs) ? plainFence(nowMs) : undefined;
  }

  /** The stored message shows a step of the time across a restart, and `latestMs` one behind a message that is not stored yet. */
  private hasGoneBack(request: RetainReader, nowMs: number): boolean {
    const stored = this.readStored?.(request.tenant, request.message.topic);
    return isNewer(this.latestMs, nowMs) || (stored !== undefined && isPostdated(stored, nowMs));
  }
}
