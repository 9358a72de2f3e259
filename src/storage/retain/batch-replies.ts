import { type ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { STATUS } from '../../common/contract/contract.js';
import { forEachSet, writePartReply } from '../../common/contract/retain.js';

/** Call ids have 32 bits. The id of a message in a batch has the message's position above them, counted from 1. */
const CALL_IDS = 2 ** 32;

interface OpenBatch {
  left: number;
  readonly exceptions: ByteWriter;
}

/**
 * Lets each message of a RETAIN_BATCH be handled as a request of its own, and joins their replies. That is needed near a
 * limit, with several ranges, and whenever a message has another outcome than a plain OK. A batch is open only while one of
 * its commands is in the proposer, which bounds the memory.
 */
export class BatchReplies {
  private readonly open = new Map<number, Map<number, OpenBatch>>();
  private readonly reply: (peer: number, callId: number, exceptions: Uint8Array) => void;

  constructor(reply: BatchReplies['reply']) {
    this.reply = reply;
  }

  static isPart(callId: number): boolean {
    return callId >= CALL_IDS;
  }

  /** Passes each request of a batch to `handle`, which must cause one call of `add` unless the id is 0. */
  split(
    peer: number,
    callId: number,
    batch: ByteReader,
    handle: (id: number, set: ByteReader) => void,
  ): void {
    if (callId === 0) return forEachSet(batch, set => handle(0, set));
    const open = { left: 1, exceptions: new ByteWriter(16) };
    this.open.set(peer, (this.open.get(peer) ?? new Map()).set(callId, open));
    forEachSet(batch, (set, index) => {
      open.left++;
      handle(callId + (index + 1) * CALL_IDS, set);
    });
    this.countDown(peer, callId, open);
  }

  /** Takes the reply for one message, which begins with its status. */
  add(peer: number, partId: number, bytes: Uint8Array, start: number, end: number): void {
    const callId = partId % CALL_IDS;
    const open = this.open.get(peer)?.get(callId);
    if (open === undefined) return;
    if (bytes[start] !== STATUS.OK || end > start + 1)
      writePartReply(open.exceptions, Math.floor(partId / CALL_IDS) - 1, bytes.subarray(start, end));
    this.countDown(peer, callId, open);
  }

  peerLost(peer: number): void {
    this.open.delete(peer);
  }

  private countDown(peer: number, callId: number, open: OpenBatch): void {
    if (--open.left > 0) return;
    this.open.get(peer)?.delete(callId);
    this.reply(peer, callId, open.exceptions.view());
  }
}
