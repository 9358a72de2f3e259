import { Fifo } from '../../../common/base/fifo.js';
import type { RangeRequest } from '../../kv/propose/range-proposer.js';

/** A gateway has at most this many ATTACH commands on their way to one range. */
export const ATTACHES_MAX = 512; // @tiny 1 4

interface Waiting {
  readonly request: RangeRequest;
  send(): void;
}

interface Line {
  sentCount: number;
  readonly waiting: Fifo<Waiting>;
}

/**
 * Lets ATTACH commands wait in a line for each range. During a failover, the mqtt threads admit a whole fleet, because they
 * cannot tell which CONNECTs are for the stalled range (mqtt/thread/work-limit.ts). Proposed at once, that fleet would put
 * half a minute of work ahead of every other command and read of the range, and all of them would time out.
 *
 * A line has no time-out while its range works. The mqtt threads' limits of connections bound its length.
 */
export class AttachLines {
  private readonly lines = new Map<number, Line>();
  private readonly refuse: (request: RangeRequest) => void;

  /** `refuse` answers a waiting request after a command of its line has timed out. */
  constructor(refuse: (request: RangeRequest) => void) {
    this.refuse = refuse;
  }

  /** Calls `send` when it is the request's turn. The request must then end (`RangeRequest.end`). */
  add(range: number, request: RangeRequest, send: () => void): void {
    const line = this.lines.get(range) ?? { sentCount: 0, waiting: new Fifo<Waiting>() };
    this.lines.set(range, line);
    request.onEnd = () => {
      line.sentCount--;
      if (request.hasTimedOut) for (const one of line.waiting.takeAll()) this.refuse(one.request);
    };
    line.waiting.push({ request, send });
    this.serve(line);
  }

  private serve(line: Line): void {
    while (line.sentCount < ATTACHES_MAX && line.waiting.length > 0) {
      line.sentCount++;
      line.waiting.shift()!.send();
    }
  }

  /** Sends the requests whose turn has come. Call it after each turn of the store. */
  turned(): void {
    if (this.lines.size === 0) return;
    for (const [range, line] of this.lines) {
      this.serve(line);
      if (line.sentCount === 0) this.lines.delete(range);
    }
  }

  /** Drops the waiting requests of a thread that has died. */
  forget(caller: number): void {
    for (const { waiting } of this.lines.values())
      for (const one of waiting.takeAll()) if (one.request.caller !== caller) waiting.push(one);
  }
}
