import { bidiStream, type Codec, defineService } from '../rpc/service.js';
import { type Answer, BYTES, MALFORMED } from '../rpc/wire.js';

/** This release sends one batch per frame. Release 0.2.0 may put several copies of a resent batch into one frame. */
const BATCHES_PER_FRAME_MAX = 4_096;

const batches: Codec<readonly Uint8Array[]> = {
  encode: value => BYTES.packRequests(value) as Uint8Array,
  decode(bytes) {
    const value = BYTES.unpackRequests(bytes, BATCHES_PER_FRAME_MAX);
    return value === MALFORMED ? undefined : (value as readonly Uint8Array[]);
  },
};

const responses: Codec<readonly Answer[]> = {
  encode: value => BYTES.packAnswers(value) as Uint8Array,
  decode(bytes) {
    const value = BYTES.unpackAnswers(bytes, BATCHES_PER_FRAME_MAX);
    return value === MALFORMED ? undefined : value;
  },
};

/**
 * Carries batches of messages between hosts (messages.ts), and one response per batch, in order. Each host serves under
 * its host id, and announces the newest batch version that it reads in the attribute `level`.
 *
 * The method is a plain stream, so links.ts is the only layer that batches, numbers and resends. Release 0.2.0 calls and
 * serves the same method as an RPC pipeline. The frames therefore keep a pipeline's layout (rpc/wire.ts), and neither
 * side needs to know the other's release.
 */
export const dictService = defineService('session-dict', {
  notes: bidiStream({ request: batches, response: responses, balance: 'direct' }),
});
