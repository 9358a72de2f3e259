import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import type { Drops } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Topic, Waiter } from '../message/topic.js';
import type { Router } from '../routing/router.js';
import { AckCall } from './ack-call.js';

const NO_BODY = new ByteReader(NO_BYTES);

/** Gives a message to the shared groups of its topic, which is routed. */
type Serve = (publication: Publication, source: Source) => void;

/** A message that waits for its groups. It is answered as a store would answer, so the same rules apply without a majority. */
class GroupsCall extends AckCall {
  readonly topic: Topic;
  private dueMs = Number.NaN;

  constructor(drops: Drops, publication: Publication, source: Source) {
    super(drops, publication, source);
    this.topic = publication.topic!;
  }

  /** There is no request, so the message just keeps its place. */
  send(): void {}

  /** Returns true if the message has failed, so that it waits no longer. */
  isOverdue(nowMs: number): boolean {
    this.dueMs ||= nowMs + TIMINGS.refuseAfterMs;
    return this.publication.mustBeResent || (nowMs > this.dueMs && !this.awaitsMajority);
  }

  complete(serve: Serve): void {
    if (!this.publication.mustBeResent) serve(this.publication, this.publisher);
    this.publisher.settle(this.publication);
  }

  refuseAsUnavailable(): void {
    if (this.publication.mustBeResent) this.publisher.settle(this.publication);
    else this.onReply(STATUS.NO_QUORUM, NO_BODY);
  }

  /** The message's insert usually fails too, and the drop is counted once. */
  protected override countDrop(status: Status): void {
    if (this.publication.failure === null) super.countDrop(status);
  }
}

/**
 * Holds QoS 1 and 2 messages back from shared groups while the node may not know all of them. Only the leader of a range
 * tells of the members that are offline, and a match thread that has started without a majority has heard from none.
 *
 * All other receivers get a message at once, but it is not acknowledged before its groups have it. The groups that are
 * known wait too, because they may have unknown members. A tenant's messages leave in the order of their arrival, and the
 * limits of their sources bound them.
 */
export class UnknownGroups implements Waiter {
  private readonly router: Router;
  private readonly drops: Drops;
  private readonly serve: Serve;
  /** The waiting messages, by the name of their tenant. A tenant without any has no entry. */
  private readonly waiting = new Map<string, Fifo<GroupsCall>>();

  constructor(router: Router, drops: Drops, serve: Serve) {
    this.router = router;
    this.drops = drops;
    this.serve = serve;
  }

  /** Takes a routed message if it must wait. Returns false if the caller must serve the groups now. */
  holds(publication: Publication, source: Source): boolean {
    const topic = publication.topic!;
    if (publication.qos === 0 || !this.wouldHold(topic)) return false;
    const calls = this.waiting.get(topic.tenant.name) ?? new Fifo();
    this.waiting.set(topic.tenant.name, calls);
    calls.push(new GroupsCall(this.drops, publication, source));
    publication.waits++;
    return true;
  }

  /** Returns whether a QoS 1 or 2 message to a routed topic must wait. */
  wouldHold(topic: Topic): boolean {
    return !topic.hasAllGroups || this.isBehind(topic);
  }

  private isBehind({ tenant, receivers }: Topic): boolean {
    return receivers.groups.length > 0 && this.waiting.size > 0 && this.waiting.has(tenant.name);
  }

  /** Serves the messages whose groups have become known. */
  advance(): void {
    const { cache } = this.router;
    for (const [tenant, calls] of this.waiting) {
      for (let call = calls.at(0); call !== undefined; call = calls.at(0)) {
        const isRouted = cache.isRouted(call.topic);
        if (!isRouted) cache.request(call.topic).waiting.add(this);
        if (!isRouted || !call.topic.hasAllGroups) break;
        calls.shift()!.complete(this.serve);
      }
      if (calls.length === 0) this.waiting.delete(tenant);
    }
  }

  tick(nowMs: number): void {
    this.advance();
    for (const [tenant, calls] of this.waiting) {
      const overdue: GroupsCall[] = [];
      for (let left = calls.length; left > 0; left--) {
        const call = calls.shift()!;
        (call.isOverdue(nowMs) ? overdue : calls).push(call);
      }
      if (calls.length === 0) this.waiting.delete(tenant);
      for (const call of overdue) call.refuseAsUnavailable();
    }
  }
}
