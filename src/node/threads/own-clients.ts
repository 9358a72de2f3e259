import type { Wire } from '../../mqtt/peers/caller.js';
import { SessionDict } from '../../session-dict/session-dict.js';

type Handler = (peer: number, bytes: Buffer, start: number, end: number) => void;

export interface OwnClientsOptions {
  readonly wire: Wire;
  /** Mesh index of the thread that is asked about client ids where there are several. */
  readonly main: number;
  /** The thread itself. */
  readonly self: number;
  readonly onFrame: Handler;
  readonly schedule: () => void;
}

/**
 * The directory of client ids where one mqtt thread has all clients and there are no other nodes: it is kept in that
 * thread, and no other is woken for a client that comes or goes. What the thread says to main goes there.
 */
export class OwnClients implements Wire {
  private readonly options: OwnClientsOptions;
  private readonly dict: SessionDict;
  /** Answers and kicks: they come in the thread's next turn, as if from main. */
  private frames: Buffer[] = [];

  constructor(options: OwnClientsOptions) {
    this.options = options;
    this.dict = new SessionDict((_peer, bytes, start, end) => {
      this.frames.push(Buffer.from(bytes.subarray(start, end)));
      options.schedule();
    });
  }

  get congested(): boolean {
    return this.options.wire.congested;
  }

  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { wire, main, self } = this.options;
    if (peer !== main) return wire.send(peer, bytes, start, end);
    this.dict.onFrame(self, bytes, start, end);
    return true;
  }

  publish(peer: number): void {
    this.options.wire.publish(peer);
  }

  /** To be called at the end of a turn, before its output is written. */
  turn(): void {
    const { main, onFrame } = this.options;
    while (this.frames.length > 0) {
      const { frames } = this;
      this.frames = [];
      for (const frame of frames) onFrame(main, frame, 0, frame.length);
    }
  }
}
