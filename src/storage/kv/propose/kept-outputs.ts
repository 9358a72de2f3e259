import { assert } from '../../../common/base/assert.js';

/** Outputs are kept for this long, which is longer than a caller waits. */
const KEEP_MS = 30_000;
const KEPT_BYTES_MAX = 16 * 1024 * 1024;
/** An output takes about this much memory besides its bytes. */
const OVERHEAD_BYTES = 128;

interface Kept {
  /** The outputs in the order of their sequence numbers. */
  readonly outputs: { readonly sequence: number; readonly bytes: Uint8Array }[];
  keptMs: number;
}

/**
 * Remembers the outputs of the entries that a store has applied for other stores' proposal queues, so that any replica
 * can repeat a response: a new leader, or a range that has inherited the keys. At the limit, the queue that has been
 * quiet for the longest time loses its outputs.
 */
export class KeptOutputs {
  /** The queues by session, with the one that was used last at the end. */
  private readonly bySession = new Map<number, Kept>();
  private bytes = 0;

  /** Copies an output, and drops the session's outputs up to `floor`, which its queue has received. */
  keep(session: number, sequence: number, floor: number, output: Uint8Array, nowMs: number): void {
    const kept = this.bySession.get(session) ?? { outputs: [], keptMs: 0 };
    const { outputs } = kept;
    while (outputs.length > 0 && outputs[0]!.sequence <= floor)
      this.bytes -= outputs.shift()!.bytes.length + OVERHEAD_BYTES;
    outputs.push({ sequence, bytes: new Uint8Array(output) });
    this.bytes += output.length + OVERHEAD_BYTES;
    kept.keptMs = nowMs;
    this.bySession.delete(session);
    this.bySession.set(session, kept);
    if (this.bytes > KEPT_BYTES_MAX) this.expire(nowMs);
  }

  get(session: number, sequence: number): Uint8Array | undefined {
    return this.bySession.get(session)?.outputs.find(one => one.sequence === sequence)?.bytes;
  }

  expire(nowMs: number): void {
    for (const [session, { outputs, keptMs }] of this.bySession) {
      if (this.bytes <= KEPT_BYTES_MAX && nowMs - keptMs < KEEP_MS) return;
      for (const { bytes } of outputs) this.bytes -= bytes.length + OVERHEAD_BYTES;
      this.bySession.delete(session);
    }
    assert(this.bytes === 0, 'no bytes are counted once all outputs are dropped');
  }
}
