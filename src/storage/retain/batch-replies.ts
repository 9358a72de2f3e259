import { type ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { STATUS } from '../../common/contract/contract.js';
import { forEachSet, readPartReplies, writePartReply } from '../../common/contract/retain.js';

/** Call ids have 32 bits, and the ids of parts lie above them. */
const CALL_IDS = 2 ** 32;

interface OpenBatch {
  readonly peer: number;
  readonly callId: number;
  left: number;
  readonly exceptions: ByteWriter;
}

/** The position of a single request in its batch, or the positions of the requests of a smaller batch. */
type Positions = number | readonly number[];

/**
 * Lets the parts of a RETAIN_BATCH be handled as requests of their own, and joins their replies. That is needed with several
 * ranges, near a limit, and whenever a message has another outcome than a plain OK. A part may be divided again. A batch is
 * open only while one of its commands is in the proposer, which bounds the memory.
 */
export class BatchReplies {
  private readonly parts = new Map<number, { readonly batch: OpenBatch; readonly positions: Positions }>();
  private nextId = CALL_IDS;
  private readonly reply: (peer: number, callId: number, exceptions: Uint8Array) => void;

  constructor(reply: BatchReplies['reply']) {
    this.reply = reply;
  }

  static isPart(callId: number): boolean {
    return callId >= CALL_IDS;
  }

  /** `handle` takes an id for each part, and each id other than 0 must cause one call of `add`. */
  distribute(peer: number, callId: number, handle: (idOf: (positions: Positions) => number) => void): void {
    if (callId === 0) return handle(() => 0);
    const batch = { peer, callId, left: 1, exceptions: new ByteWriter(16) };
    handle(positions => {
      batch.left++;
      this.parts.set(this.nextId, { batch, positions });
      return this.nextId++;
    });
    this.countDown(batch);
  }

  /** Divides a batch into its single requests. */
  split(
    peer: number,
    callId: number,
    batch: ByteReader,
    handle: (id: number, set: ByteReader) => void,
  ): void {
    this.distribute(peer, callId, idOf => forEachSet(batch, (set, index) => handle(idOf(index), set)));
  }

  /** Takes the reply for a part, which begins with its status. */
  add(partId: number, reply: ByteReader): void {
    const part = this.parts.get(partId);
    if (part === undefined) return;
    this.parts.delete(partId);
    const { batch, positions } = part;
    const whole = reply.bytes.subarray(reply.position, reply.end);
    const isOk = reply.u8() === STATUS.OK;
    if (typeof positions === 'number') {
      if (!isOk || reply.remaining > 0) writePartReply(batch.exceptions, positions, whole);
    } else if (!isOk) for (const position of positions) writePartReply(batch.exceptions, position, whole);
    else
      for (const one of readPartReplies(reply))
        writePartReply(batch.exceptions, positions[one.index]!, one.reply);
    this.countDown(batch);
  }

  peerLost(peer: number): void {
    for (const [id, { batch }] of this.parts) if (batch.peer === peer) this.parts.delete(id);
  }

  private countDown(batch: OpenBatch): void {
    if (--batch.left === 0) this.reply(batch.peer, batch.callId, batch.exceptions.view());
  }
}
