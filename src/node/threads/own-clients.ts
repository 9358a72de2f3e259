import { ByteWriter } from '../../base/bytes.js';
import type { Wire } from '../../mqtt/peers/caller.js';
import { SessionDict } from '../../session-dict/session-dict.js';

type Handler = (peer: number, bytes: Buffer, start: number, end: number) => void;

export interface OwnClientsOptions {
  readonly wire: Wire;
  /** The mesh index of the main thread, which normally holds the session directory. */
  readonly main: number;
  /** The mesh index of this thread. */
  readonly self: number;
  readonly onFrame: Handler;
  readonly schedule: () => void;
}

/**
 * The session directory of a standalone node with one mqtt thread. It runs inside that thread and intercepts the frames
 * for the main thread, so that a connect or disconnect wakes no other thread.
 */
export class OwnClients implements Wire {
  private readonly options: OwnClientsOptions;
  private readonly dict: SessionDict;
  /** Replies and kicks, each behind its length. They are delivered at the end of the turn, as if the main thread had sent them. */
  private readonly frames = new ByteWriter();

  constructor(options: OwnClientsOptions) {
    this.options = options;
    this.dict = new SessionDict((_peer, bytes, start, end) => {
      this.frames.blob(bytes, start, end);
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

  isPeerBehind(peer: number): boolean {
    return this.options.wire.isPeerBehind?.(peer) === true;
  }

  publish(peer: number): void {
    this.options.wire.publish(peer);
  }

  /** Delivers the queued frames. Call it at the end of a turn, before the turn's output is written. */
  turn(): void {
    const { main, onFrame } = this.options;
    const { frames } = this;
    // A handler may append frames, and so replace `frames.bytes`.
    for (let at = 0; at < frames.length; ) {
      const start = at + 4;
      at = start + frames.bytes.readUInt32LE(at);
      onFrame(main, frames.bytes, start, at);
    }
    frames.reset();
  }
}
