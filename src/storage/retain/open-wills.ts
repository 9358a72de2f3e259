/**
 * Keeps the retained wills of a standalone node's clean sessions while their connections are open, so that the start after
 * a crash can publish them (node/stop/previous-stop.ts). A cluster stores them with their statuses (orphaned-wills.ts).
 *
 * No client waits for these entries, and they need no flush of their own: a will is proposed before the first status of
 * its connection, and reaches the disk with that status, or within a second.
 *
 * The first range holds them all, as `L t range 0x77 id` → LeftWill (contract/stop.ts).
 */
import { type ByteReader, ByteWriter } from '../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../kv/engine/engine.js';
import { localKey, ordered53, prefixEnd, readOrdered53, SERVICE } from '../kv/keys.js';
import { entriesIn } from '../kv/kv.js';

const KIND_WILL = 0x77;

export class OpenWills {
  private readonly rangeId: number;
  private readonly key = new ByteWriter(32);

  constructor(rangeId: number) {
    this.rangeId = rangeId;
  }

  /** Applies the body of RETAIN_WILL (contract/retain.ts). */
  apply(input: ByteReader, writer: KvWriter): void {
    const key = ordered53(this.prefixOf(this.rangeId), input.u53()).view();
    if (input.remaining === 0) writer.remove(key);
    else writer.put(key, input.raw(input.remaining));
  }

  /** Returns the encoded wills by their ids. */
  list(reader: KvReader): Map<number, Uint8Array> {
    const start = this.prefixOf(this.rangeId).copy();
    const entries = entriesIn(reader, { start, end: prefixEnd(start) });
    return new Map(entries.map(([key, will]) => [readOrdered53(key, start.length), will]));
  }

  /** Deletes the copies that a split has given to the new range. */
  split(child: number, writer: KvWriter): void {
    for (const id of this.list(writer).keys()) writer.remove(ordered53(this.prefixOf(child), id).view());
  }

  private prefixOf(rangeId: number): ByteWriter {
    return localKey(this.key, SERVICE.RETAINED, rangeId, KIND_WILL);
  }
}
