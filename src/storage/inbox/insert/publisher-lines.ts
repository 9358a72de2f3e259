import { assert } from '../../../common/base/assert.js';
import { Fifo } from '../../../common/base/fifo.js';
import { NO_CALLER } from '../../kv/propose/proposal-queue.js';
import type { RangeRequest } from '../../kv/propose/range-proposer.js';

/** New messages are refused while the commands in all lines exceed this size. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/** A command of a publisher, from its arrival to its end. */
export abstract class LineCommand {
  readonly request: RangeRequest;
  /** The publisher's attachment, or 0 if it has no persistent session. */
  readonly source: number;
  /** True once the command needs no further answer before `send`. */
  isReady = false;
  /** True while the command is under way as one entry in the publisher's range, although it is not at the front. */
  isWhole = false;
  /** True if the command also waits until all earlier commands have ended. */
  isLast = false;
  isSent = false;
  hasEnded = false;
  /** The command before this one, while that one has not left the front of the line. */
  ahead: LineCommand | undefined;

  constructor(request: RangeRequest, source: number) {
    this.request = request;
    this.source = source;
  }

  /** Queues the command in its ranges. It is called in the order of the line. */
  abstract send(): void;

  /** Reports that the command has timed out. */
  timedOut(): void {}

  /** Ends the unsent command with a time-out, unless it must wait. */
  timeOut(): void {}
}

/** A command that needs no reply before it is sent. */
export class KeyCommand extends LineCommand {
  readonly send: () => void;

  constructor(request: RangeRequest, source: number, isLast: boolean, send: () => void) {
    super(request, source);
    this.isReady = true;
    this.isLast = isLast;
    this.send = send;
  }
}

/**
 * Keeps a publisher's commands in order while some of them wait for a reply before they can go to their ranges
 * (delivery.ts). A command is sent when it is ready and all earlier ones have been sent. From there on, the proposal
 * queues keep the order.
 */
export class PublisherLine {
  private readonly waiting = new Fifo<LineCommand>();
  /** The number of commands that were sent and have not ended. */
  private running = 0;
  private isAdvancing = false;
  private isVisiting = false;
  private readonly lines: PublisherLines;
  private readonly name: string;

  constructor(lines: PublisherLines, name: string) {
    this.lines = lines;
    this.name = name;
  }

  get hasWaiting(): boolean {
    return this.waiting.length > 0;
  }

  /**
   * Returns true if a command must wait in this line. A rerouted one was queued while the line had no waiting commands,
   * so it follows only those that were rerouted with it.
   */
  holdsBack({ isRerouted }: RangeRequest): boolean {
    return this.hasWaiting && (!isRerouted || this.waiting.at(0)!.request.isRerouted);
  }

  /** Appends a command. Call `advance` when it is ready. */
  add(command: LineCommand): void {
    const { waiting } = this;
    command.ahead = waiting.length === 0 ? undefined : waiting.at(waiting.length - 1);
    waiting.push(command);
    this.lines.heldBytes += command.request.command.length;
    command.request.onEnd = () => this.ended(command);
  }

  private ended(command: LineCommand): void {
    const { request, source } = command;
    assert(!command.hasEnded, 'a command ends once');
    command.hasEnded = true;
    this.lines.heldBytes -= request.command.length;
    if (command.isSent) this.running--;
    if (!request.hasTimedOut) return this.advance();
    command.timedOut();
    this.timeOut(source);
  }

  /** Times out the unsent commands of a connection together, so that none overtakes a message that is sent again. */
  timeOut(source: number): void {
    this.forEachWaiting(source, command => command.timeOut());
    this.advance();
  }

  /** Visits the unsent commands of a connection. None of them is sent meanwhile. */
  forEachWaiting(source: number, visit: (command: LineCommand) => void): void {
    if (this.isVisiting) return;
    const { waiting, isAdvancing } = this;
    this.isAdvancing = this.isVisiting = true;
    for (let at = 0; at < waiting.length; at++) {
      const command = waiting.at(at)!;
      if (command.source === source && !command.hasEnded) visit(command);
    }
    this.isVisiting = false;
    this.isAdvancing = isAdvancing;
  }

  /** Sends the commands at the front that are ready. */
  advance(): void {
    if (this.isAdvancing) return;
    const { waiting } = this;
    this.isAdvancing = true;
    while (waiting.length > 0) {
      const command = waiting.at(0)!;
      if (!command.hasEnded && (!command.isReady || (command.isLast && this.running > 0))) break;
      waiting.shift();
      if (waiting.length > 0) waiting.at(0)!.ahead = undefined;
      if (command.hasEnded) continue;
      command.isSent = true;
      this.running++;
      command.send();
    }
    this.isAdvancing = false;
    if (waiting.length + this.running === 0) this.lines.remove(this.name, this);
  }

  forget(caller: number): void {
    for (let at = 0; at < this.waiting.length; at++) {
      const { request } = this.waiting.at(at)!;
      if (request.caller === caller) request.caller = NO_CALLER;
    }
  }
}

/** Holds the lines of the publishers that have commands under way, by tenant and client id. */
export class PublisherLines {
  private readonly byName = new Map<string, PublisherLine>();
  heldBytes = 0;

  get isEmpty(): boolean {
    return this.byName.size === 0;
  }

  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX;
  }

  find(name: string): PublisherLine | undefined {
    return this.byName.get(name);
  }

  /** Returns a publisher's line. The caller must add a command, because a line ends with its last one. */
  open(name: string): PublisherLine {
    let line = this.byName.get(name);
    if (line === undefined) this.byName.set(name, (line = new PublisherLine(this, name)));
    return line;
  }

  remove(name: string, line: PublisherLine): void {
    if (this.byName.get(name) === line) this.byName.delete(name);
    assert(!this.isEmpty || this.heldBytes === 0, 'only the commands in a line count as held');
  }

  /** Stops reporting results to a caller that is gone. The proposal queues do so for the commands that were sent. */
  forget(caller: number): void {
    for (const line of this.byName.values()) line.forget(caller);
  }
}
