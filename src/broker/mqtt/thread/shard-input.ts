import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';

/** A connection whose pause has ended while it has input that is not handled yet. */
export interface Resumed {
  handleKeptInput(): void;
}

/**
 * Lets a shard handle one input at a time: the bytes of a connection, a frame, or the late reply of a hook. Handling
 * input refills objects that the whole thread shares, such as the reusable publication and the readers of frames.
 *
 * A pause may end anywhere: in a drain, a reply, a close or a tick. The connection is then only marked, and its packets
 * are handled when the present input is finished, or at the end of the turn.
 */
export class ShardInput {
  /** The owner of the input that is being handled, or null at the top of a turn. */
  source: object | null = null;
  private readonly resumed = new Fifo<Resumed>();
  private readonly schedule: () => void;

  /** `schedule` asks for the end of the turn, which must call `handleResumed`. */
  constructor(schedule: () => void) {
    this.schedule = schedule;
  }

  /** Begins an input. `end` must follow even after an exception, which a program that embeds the broker may survive. */
  begin(source: object): void {
    assert(this.source === null, 'input is handled only from the top of a turn');
    this.source = source;
  }

  end(): void {
    this.source = null;
  }

  /** Handles one input, and then the connections that it has resumed. Frequent callers avoid the closure. */
  handle(source: object, work: () => void): void {
    this.begin(source);
    try {
      work();
    } finally {
      this.end();
    }
    this.handleResumed();
  }

  markResumed(connection: Resumed): void {
    this.resumed.push(connection);
    if (this.source === null) this.schedule();
  }

  /** Handles the kept input of the marked connections, in the order of their marks. */
  handleResumed(): void {
    while (this.resumed.length > 0) {
      const connection = this.resumed.shift()!;
      this.begin(connection);
      try {
        connection.handleKeptInput();
      } finally {
        this.end();
      }
    }
  }
}
