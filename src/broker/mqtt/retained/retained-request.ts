import { assert } from '../../../common/base/assert.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';

/** Limits a lookup that makes up for dropped messages. */
export interface Repeat {
  /** `wasQueued` is true if the message was owed before, and has waited in the queue since. */
  owes(found: Publication, subscription: Subscription, wasQueued: boolean): boolean;
  /** Is called if the lookup may be incomplete. */
  onFailed(): void;
}

/** A new subscription, and the point from which it has received live messages. */
export interface Start {
  readonly request: RetainedRequest;
  readonly subscription: Subscription;
  /** The number of messages that the feed had noted from the live path. */
  liveCount: number;
  /**
   * The sequence number of the first message that the inbox queues under the subscription. It is undefined until the
   * inbox has replied, and infinite if the inbox does not say.
   */
  firstSeq: number | undefined;
  /** The position at which the lookup continues. It is empty at the beginning. */
  cursor: Buffer;
  /** A message that was skipped because of a live one. The lookup then asks only whether it is still retained. */
  readonly tie?: { readonly topic: string; readonly key: string };
}

/** The place of a request among the session's output (`OrderedStep` in output-order.ts). */
export interface Turn {
  readonly isOrdered: boolean;
  readonly hasResponded: boolean;
  readonly dueMs: number;
}

/** The turn of a lookup that no SUBSCRIBE of this connection awaits. */
export const NO_TURN: Turn = { isOrdered: false, hasResponded: true, dueMs: 0 };

let requests = 0;

/** The progress of the retained messages of one SUBSCRIBE. */
export class RetainedRequest {
  readonly step: Turn;
  readonly repeat: Repeat | undefined;
  /** The cluster time at which the SUBSCRIBE took effect. Later messages have come live. */
  effectiveMs = Number.POSITIVE_INFINITY;
  /** Rises with each SUBSCRIBE of this thread. */
  readonly number = ++requests;
  /** The subscriptions that get retained messages. Null until the SUBSCRIBE is in effect. */
  starts: readonly Start[] | null = null;
  /** The number of its subscriptions whose lookup is unfinished. */
  private lookups = 0;
  /** The number of messages that were found, and are neither sent nor skipped. */
  private unsent = 0;
  /** The number of those messages that pass through the inbox. */
  private inInbox = 0;
  /** False once live messages have stopped waiting for the retained ones. */
  holdsLive = true;

  constructor(step: Turn, repeat?: Repeat) {
    this.step = step;
    this.repeat = repeat;
  }

  get isDone(): boolean {
    return this.starts !== null && this.lookups + this.unsent === 0;
  }

  get awaitsInbox(): boolean {
    return this.inInbox > 0;
  }

  takeEffect(starts: readonly Start[]): void {
    assert(this.starts === null, 'a SUBSCRIBE takes effect once');
    this.starts = starts;
    this.lookups = starts.length;
  }

  onFound(count: number): void {
    assert(this.lookups > 0, 'only an unfinished lookup finds messages');
    this.unsent += count;
  }

  endLookup(): void {
    assert(this.lookups > 0, 'each lookup ends once');
    this.lookups--;
  }

  onInserted(): void {
    assert(this.inInbox < this.unsent, 'only an unsent message enters the inbox');
    this.inInbox++;
  }

  /** Counts a message that was sent or skipped without the inbox. */
  endMessage(): void {
    assert(this.unsent > this.inInbox, 'each message ends once');
    this.unsent--;
  }

  /** Counts a message that has come back from the inbox, or that the inbox has dropped. */
  endInserted(): void {
    assert(this.inInbox > 0, 'each message leaves the inbox once');
    this.inInbox--;
    this.endMessage();
  }
}

/** A retained message that a lookup has found for a subscription. */
export interface Found {
  readonly publication: Publication;
  readonly start: Start;
}

export const topicOf = ({ publication }: Found): string => publication.topicBytes.toString('utf8');

export function qosOf({ publication, start }: Found): number {
  return Math.min(publication.qos, start.subscription.qos);
}

/** Returns whether a lookup has No Local, and has begun after its SUBSCRIBE. */
export function skipsOwn({ subscription, request, tie }: Start): boolean {
  return subscription.noLocal && request.step === NO_TURN && tie === undefined;
}
