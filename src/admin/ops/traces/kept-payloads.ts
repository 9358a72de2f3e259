import { randomUUID } from 'node:crypto';
import { LRUCache } from 'lru-cache';
import type { PayloadPart, PayloadRequest } from './thread-messages.js';

/** The bound for the latest payloads of topics, and again for the earlier ones. */
const BYTES_MAX = 4 * 1024 * 1024;
/** A topic's latest payload counts this much at most. One payload of any size thus fits, but never two large ones. */
const COUNTED_BYTES_MAX = 0.6 * BYTES_MAX;
const ENTRY_BYTES = 400;
const KEEP_MS = 600_000;
/** As Base64, a part fits into one response to another node. */
const PART_BYTES = 512 * 1024;

interface Kept {
  readonly id: string;
  readonly bytes: Buffer;
}

/**
 * The payloads that an mqtt thread keeps for downloads, because the events of a trace have only their beginnings. The latest
 * payload of each topic is kept apart, so that a busy topic does not displace those of the quiet ones.
 */
export class KeptPayloads {
  private readonly latest = cacheOf(COUNTED_BYTES_MAX);
  private readonly earlier = cacheOf(Number.POSITIVE_INFINITY);

  /** Copies a payload, and returns its id. */
  keep(tenant: string, topic: string, payload: Buffer): string {
    const key = keyOf(tenant, topic);
    const previous = this.latest.get(key);
    // Several traces ask for the same message, and share its copy.
    const kept = previous?.bytes.equals(payload) ? previous : { id: randomUUID(), bytes: copyOf(payload) };
    if (previous !== undefined && previous !== kept) this.earlier.set(key + previous.id, previous);
    this.latest.set(key, kept);
    return kept.id;
  }

  /** Returns undefined unless the payload is still kept, and belongs to this tenant and topic. */
  read({ tenant, topic, id, offset }: PayloadRequest): PayloadPart | undefined {
    const key = keyOf(tenant, topic);
    const latest = this.latest.get(key);
    const bytes = (latest?.id === id ? latest : this.earlier.get(key + id))?.bytes;
    return bytes && { payloadBase64: bytes.toString('base64', offset, offset + PART_BYTES) };
  }
}

function cacheOf(countedBytesMax: number): LRUCache<string, Kept> {
  return new LRUCache({
    maxSize: BYTES_MAX,
    sizeCalculation: ({ bytes }, key) =>
      Math.ceil(Math.min(countedBytesMax, ENTRY_BYTES + 2 * key.length + bytes.length)),
    ttl: KEEP_MS,
    ttlAutopurge: true,
  });
}

/** A copy in the shared pool would keep all of its slab alive. */
function copyOf(payload: Buffer): Buffer {
  return Buffer.from(new Uint8Array(payload).buffer);
}

function keyOf(tenant: string, topic: string): string {
  return JSON.stringify([tenant, topic]);
}
