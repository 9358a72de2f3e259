import type { Subscription } from '../message/subscription.js';
import type { OrderedStep } from './output-order.js';

/** A new subscription, and the point from which it has received live messages. */
export interface Start {
  readonly request: RetainedRequest;
  subscription: Subscription;
  /** The number of messages that the feed had noted from the live path. */
  liveCount: number;
  /**
   * The sequence number of the first message that the inbox queues under the subscription. It is undefined until the
   * inbox has replied, and infinite if the inbox does not say.
   */
  firstSeq: number | undefined;
}

let requests = 0;

/** The progress of the retained messages of one SUBSCRIBE. */
export class RetainedRequest {
  readonly step: OrderedStep;
  /** Rises with each SUBSCRIBE of this thread. */
  readonly number = ++requests;
  /** The subscriptions that get retained messages. Null until the SUBSCRIBE is in effect. */
  starts: readonly Start[] | null = null;
  /** The number of its subscriptions whose lookup is unfinished, and of the messages that were found and not sent. */
  open = 0;
  /** The number of those messages that pass through the inbox. */
  stored = 0;
  /** False once live messages have stopped waiting for the retained ones. */
  holdsLive = true;

  constructor(step: OrderedStep) {
    this.step = step;
  }

  get isDone(): boolean {
    return this.starts !== null && this.open === 0;
  }
}
