import { ShoalError } from '../../../../../src/common/base/errors.js';
import type { KvWriter } from '../../../../../src/storage/kv/engine/engine.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';

/** An engine whose commits fail while `full` is true. */
export class FullEngine extends MemoryEngine {
  full = false;

  override write(work: (writer: KvWriter) => void, durable: () => void): void {
    super.write(this.unlessFull(work), durable);
  }

  override writeUnflushed(work: (writer: KvWriter) => void): void {
    super.writeUnflushed(this.unlessFull(work));
  }

  private unlessFull(work: (writer: KvWriter) => void) {
    return (writer: KvWriter) => {
      work(writer);
      if (this.full) throw new ShoalError('SHOAL_STORAGE_FULL', 'no room');
    };
  }
}
