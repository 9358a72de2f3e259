import { LRUCache } from 'lru-cache';
import type { RetainReader } from '../../common/contract/retain.js';
import { latin1 } from '../kv/keys.js';

const BYTES_MAX = 4 * 1024 * 1024;
/** The approximate memory of a note without its name. */
const NOTE_BYTES = 80;
/** The notes are dropped after this many ticks without a new one. A request is answered in the turn that applies it. */
const IDLE_TICKS_MAX = 10;

/**
 * Remembers the requests whose topics have kept a later message (fence.ts), until the service has answered them. The output
 * of a command cannot say so, because it must be the same on the replicas of all releases.
 *
 * Every replica makes these notes, and only that of the proposing store reads them. At the bound, the oldest are forgotten.
 */
export class OvertakenNotes {
  /** The number of such requests by their names. Undefined while there are none, which spares other requests the search. */
  private counts: LRUCache<string, number> | undefined;
  private idleTicks = 0;

  get isEmpty(): boolean {
    return this.counts === undefined;
  }

  add(request: RetainReader): void {
    const name = nameOf(request);
    this.counts ??= new LRUCache({
      maxSize: BYTES_MAX,
      sizeCalculation: (_, key) => NOTE_BYTES + key.length,
    });
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1);
    this.idleTicks = 0;
  }

  /** Returns whether a request has a note, and removes it. */
  take(request: RetainReader): boolean {
    const name = nameOf(request);
    const count = this.counts?.get(name) ?? 0;
    if (count > 0) this.counts!.set(name, count - 1);
    return count > 0;
  }

  /** Call it about once a second. */
  tick(): void {
    if (++this.idleTicks > IDLE_TICKS_MAX) this.counts = undefined;
  }
}

function nameOf({ tenant, message, fence }: RetainReader): string {
  return `${message.publishedAtMs} ${fence?.stamp.nonce ?? 0} ${tenant}\0${latin1(message.topic)}`;
}
