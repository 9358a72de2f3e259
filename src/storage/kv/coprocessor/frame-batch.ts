import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { OP, type Op } from '../../../common/contract/contract.js';

/**
 * Sends a frame to another thread, and returns false if that thread does not exist. The caller may reuse the bytes at
 * once.
 */
export type FrameSender = (peer: number, bytes: Uint8Array, start: number, end: number) => boolean;

/** Holds back the frames of one turn until the changes that they report are durable. */
export class FrameBatch {
  private readonly writer = new ByteWriter(16 * 1024);
  private peers: number[] = [];
  private ends: number[] = [];
  private open = false;

  get count(): number {
    return this.peers.length;
  }

  get bytes(): number {
    return this.writer.length;
  }

  /** Starts a frame; the caller appends the body and calls `end`. */
  begin(peer: number, op: Op, callId: number): ByteWriter {
    assert(!this.open, 'one frame at a time');
    this.open = true;
    this.peers.push(peer);
    return this.writer.u8(op).u32(callId);
  }

  end(): void {
    assert(this.open, 'end() belongs to begin()');
    this.open = false;
    this.ends.push(this.writer.length);
  }

  /** Adds a reply frame with the given body. */
  reply(peer: number, callId: number, body: Uint8Array, start = 0, end = body.length): void {
    this.begin(peer, OP.REPLY, callId).raw(body, start, end);
    this.end();
  }

  /** Sends all frames in order and empties the batch. */
  sendAll(send: FrameSender): void {
    const { bytes } = this.writer;
    let start = 0;
    for (let i = 0; i < this.peers.length; i++) {
      const end = this.ends[i]!;
      send(this.peers[i]!, bytes, start, end);
      start = end;
    }
    this.clear();
  }

  clear(): void {
    this.writer.reset();
    this.peers = [];
    this.ends = [];
    this.open = false;
  }
}
