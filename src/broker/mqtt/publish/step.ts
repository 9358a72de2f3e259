import { costOf } from '../message/message-content.js';

/**
 * An operation that is ordered among the messages of a source, such as a SUBSCRIBE or UNSUBSCRIBE. It begins when all
 * earlier messages are dispatched, and later messages are dispatched when it has ended. Steps do not wait for each
 * other, unless `followsSteps` says so.
 */
export abstract class Step {
  state: 'queued' | 'running' | 'ended' = 'queued';
  /** The approximate memory that the step holds. */
  costBytes = costOf(0);

  /** While this is true, the step begins only when all earlier steps have ended. */
  get followsSteps(): boolean {
    return false;
  }

  /** Starts the operation, which must call `Publisher.end` when it is done, possibly at once. */
  abstract begin(): void;
}
