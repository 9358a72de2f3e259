import type { ByteReader, ByteWriter } from '../base/bytes.js';
import type { Op } from './contract.js';

/**
 * Starts a frame between the store threads of two nodes, for their direct link. No frame is answered by call id.
 *
 * | op | body | meaning |
 * | --- | --- | --- |
 * | STORE_FRAME | a frame of kv/replicated/frames.ts | Raft traffic; the frame names its sender |
 * | STORE_BARRIER | u32 round | asks for a reply once all writes pending on the receiver's node are applied |
 * | STORE_BARRIER_DONE | u32 round, u32 n, n × (u53 range, u53 index) | the writes are applied, at or before these indexes |
 */
export function beginStoreFrame(writer: ByteWriter, op: Op): ByteWriter {
  return writer.reset().u8(op).u32(0);
}

/** The applied log index of each range, by range id. */
export type Marks = ReadonlyMap<number, number>;

export function writeBarrierDone(writer: ByteWriter, round: number, marks: Marks): void {
  writer.u32(round).u32(marks.size);
  for (const [range, index] of marks) writer.u53(range).u53(index);
}

/** Reads the marks of a STORE_BARRIER_DONE frame, which follow the round. */
export function readMarks(reader: ByteReader): Marks {
  const marks = new Map<number, number>();
  for (let left = reader.u32(); left > 0; left--) marks.set(reader.u53(), reader.u53());
  return marks;
}
