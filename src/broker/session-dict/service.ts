import { bidiStream, type Codec, defineService } from '../../cluster/rpc/service.js';
import { ByteWriter, NO_BYTES } from '../../common/base/bytes.js';

/** This release sends one batch per frame. */
const BATCHES_PER_FRAME_MAX = 4_096;

/** The status of a response. */
const RESPONDED = 0;
const REFUSED = 2;

/** The response to a batch, or undefined if the batch was refused. */
export type Response = Uint8Array | undefined;

/** Splits a frame into parts that consist of `headBytes` bytes, a u32 length and a body. */
function partsOf<Part>(
  frame: Uint8Array,
  headBytes: number,
  partOf: (body: Uint8Array, firstByte: number) => Part,
): Part[] | undefined {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const parts: Part[] = [];
  for (let at = 0; at < frame.length;) {
    const start = at + headBytes + 4;
    if (start > frame.length || parts.length === BATCHES_PER_FRAME_MAX) return undefined;
    const end = start + view.getUint32(start - 4, true);
    if (end > frame.length) return undefined;
    parts.push(partOf(frame.subarray(start, end), frame[at]!));
    at = end;
  }
  return parts;
}

function writerFor(bodies: readonly Response[]): ByteWriter {
  return new ByteWriter(bodies.reduce((bytes, body) => bytes + 5 + (body?.length ?? 0), 1));
}

/** The layout is n × (u32 length, batch). */
const batches: Codec<readonly Uint8Array[]> = {
  encode: all => all.reduce((writer, batch) => writer.blob(batch), writerFor(all)).view(),
  decode: frame => partsOf(frame, 0, body => body),
};

/** The layout is n × (u8 status, u32 length, response). */
const responses: Codec<readonly Response[]> = {
  encode(all) {
    const writer = writerFor(all);
    for (const response of all)
      writer.u8(response === undefined ? REFUSED : RESPONDED).blob(response ?? NO_BYTES);
    return writer.view();
  },
  decode: frame => partsOf(frame, 1, (body, status) => (status === RESPONDED ? body : undefined)),
};

/**
 * Carries batches of messages between hosts (messages.ts), and one response per batch, in order. Each host serves under
 * its host id, and announces the newest batch version that it reads in the attribute `level`.
 *
 * The method is a plain stream, so links.ts is the only layer that batches, numbers and resends.
 */
export const dictService = defineService('session-dict', {
  notes: bidiStream({ request: batches, response: responses, balance: 'direct' }),
});
