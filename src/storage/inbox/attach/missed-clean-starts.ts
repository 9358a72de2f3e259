import { Fifo } from '../../../common/base/fifo.js';
import type { AttachRequest } from '../../../common/contract/inbox.js';
import type { ClientLookups } from './client-lookups.js';

/** Beyond this, a further Clean Start is forgotten, and an earlier session of its client stays until it expires. */
const BYTES_MAX = 16 * 1024 * 1024;
const REQUEST_BYTES = 128;
/** While ranges stay silent, each lookup lasts until its time-out, so this also limits their rate. */
const LOOKUPS_MAX = 256; // @tiny 1 2

/**
 * Remembers the Clean Starts that were accepted although no replica could say whether their clients had sessions. It asks
 * again until a range answers, and passes on those that have a session to end.
 */
export class MissedCleanStarts {
  private readonly lookups: ClientLookups;
  private readonly onStored: (request: AttachRequest, newest: number) => void;
  private readonly waiting = new Fifo<AttachRequest>();
  private bytes = 0;
  private inFlight = 0;

  constructor(lookups: ClientLookups, onStored: (request: AttachRequest, newest: number) => void) {
    this.lookups = lookups;
    this.onStored = onStored;
  }

  add(request: AttachRequest): void {
    if (this.bytes > BYTES_MAX) return;
    this.bytes += bytesOf(request);
    this.waiting.push(request);
  }

  /** Call it in each turn, before the lookups are sent. */
  turned(): void {
    for (; this.waiting.length > 0 && this.inFlight < LOOKUPS_MAX; this.inFlight++) {
      const request = this.waiting.shift()!;
      this.lookups.request(request, (newest, hasResponse) => {
        this.inFlight--;
        if (!hasResponse) return this.waiting.push(request);
        this.bytes -= bytesOf(request);
        if (newest !== undefined) this.onStored(request, newest);
      });
    }
  }
}

function bytesOf({ tenant, clientId }: AttachRequest): number {
  return REQUEST_BYTES + 2 * (tenant.length + clientId.length);
}
