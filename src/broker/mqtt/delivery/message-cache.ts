import type { ByteReader } from '../../../common/base/bytes.js';
import { bodyBytes, bodyId, bodyLifetime, REFERENCE_BYTES } from '../../../common/contract/queue-entry.js';
import { Publication } from '../message/publication.js';

/** The unsent messages of a thread's persistent sessions take at most this much, or that much near the memory limit. */
const CACHE_BYTES_MAX = 16 * 1024 * 1024; // @tiny 1024 16384
const CACHE_BYTES_MIN = 1024 * 1024;
/** A body of this size is found again for as long as a socket holds its bytes. */
const WEAK_BYTES_MIN = 1024; // @tiny 64 256
/** Keeps each such publication alive for as long as its bytes are. */
const PUBLICATIONS = new WeakMap<ArrayBufferLike, Publication>();

/** A message in the queues of one or more connected sessions. */
export class StoredMessage {
  /** The key of its body (contract/queue-entry.ts), or '' if it was pushed whole. */
  readonly id: string;
  readonly bytes: number;
  readonly publishedAtMs: number;
  /** It is null while only the store has the content. */
  publication: Publication | null = null;
  /** The number of deliveries that wait to be sent. */
  holders = 0;
  /** The memory with which the message counts in the cache, or 0 if it is not in there. */
  cachedBytes = 0;
  evicted: WeakRef<Publication> | null = null;
  private knownTopic: string | undefined;

  constructor(id: string, bytes: number, publishedAtMs: number) {
    this.id = id;
    this.bytes = bytes;
    this.publishedAtMs = publishedAtMs;
  }

  /** Returns the topic if the content is here, or was at an earlier call. */
  get topic(): string | undefined {
    return (this.knownTopic ??= this.publication?.topicBytes.toString('utf8'));
  }
}

/**
 * Holds the content of the stored messages that a thread's connections have yet to send, each once. Beyond its bound it evicts
 * the oldest, which are read from the store again when their turn comes (message-reader.ts), so nothing is lost.
 */
export class MessageCache {
  bytes = 0;
  private readonly thread: { readonly mayReadAhead: boolean };
  /** The messages that count in `bytes`, oldest first. */
  private readonly cached = new Set<StoredMessage>();
  private readonly bodies = new Map<string, StoredMessage>();
  private readonly collected = new FinalizationRegistry<StoredMessage>(message => {
    if (message.evicted?.deref() === undefined) message.evicted = null;
    this.forgetIfUnused(message);
  });

  constructor(thread: { readonly mayReadAhead: boolean }) {
    this.thread = thread;
  }

  /** Reads a pushed Message. It counts only after `settle`. */
  readWhole(reader: ByteReader): StoredMessage {
    const start = reader.position;
    const publication = Publication.read(reader);
    const message = new StoredMessage('', reader.position - start, publication.publishedAtMs);
    message.publication = publication;
    return message;
  }

  /** Reads a pushed Reference, and returns the one object for its body. */
  readReference(reader: ByteReader): StoredMessage {
    const { bytes } = reader;
    const at = reader.skip(REFERENCE_BYTES);
    const id = bodyId(bytes, reader.position);
    let message = this.bodies.get(id);
    if (message === undefined) {
      message = new StoredMessage(id, bodyBytes(bytes, at), bodyLifetime(bytes, at).publishedAtMs);
      this.bodies.set(id, message);
    }
    return message;
  }

  /** Reads the content of a message from the store's reply. It counts only after `settle`. */
  fill(message: StoredMessage, reader: ByteReader): void {
    message.publication = Publication.read(reader);
  }

  /** Returns the content of a message, or null if it must be read from the store. */
  get(message: StoredMessage): Publication | null {
    if (message.publication !== null || message.evicted === null) return message.publication;
    message.publication = message.evicted.deref() ?? null;
    if (message.publication === null) message.evicted = null;
    else this.add(message);
    return message.publication;
  }

  /** Keeps a message that has just arrived until `settle`, so that the connections can take it one after the other. */
  hold(message: StoredMessage): StoredMessage {
    message.holders++;
    return message;
  }

  /** Ends a `hold`. The message enters the cache if some connection could not send it at once. */
  settle(message: StoredMessage): void {
    if (message.holders > 1 && message.publication !== null) this.add(message);
    this.release(message);
  }

  release(message: StoredMessage): void {
    if (--message.holders > 0) return;
    this.evict(message);
    if (message.id !== '') this.forgetIfUnused(message);
  }

  private forgetIfUnused(message: StoredMessage): void {
    const { id, holders, evicted } = message;
    if (holders === 0 && evicted === null && this.bodies.get(id) === message) this.bodies.delete(id);
  }

  private add(message: StoredMessage): void {
    if (message.cachedBytes > 0) return;
    message.cachedBytes = message.publication!.costBytes;
    this.bytes += message.cachedBytes;
    this.cached.add(message);
  }

  /** Evicts the oldest messages beyond the bound. */
  trim(): void {
    const bytesMax = this.thread.mayReadAhead ? CACHE_BYTES_MAX : CACHE_BYTES_MIN;
    if (this.bytes <= bytesMax) return;
    for (const message of this.cached) {
      this.evict(message);
      if (this.bytes <= bytesMax) return;
    }
  }

  private evict(message: StoredMessage): void {
    const { publication, cachedBytes } = message;
    if (cachedBytes > 0) this.cached.delete(message);
    this.bytes -= cachedBytes;
    message.cachedBytes = 0;
    message.publication = null;
    if (message.id === '' || message.bytes < WEAK_BYTES_MIN || publication === null) return;
    if (message.evicted !== null) return;
    PUBLICATIONS.set(publication.buffer.buffer, publication);
    message.evicted = new WeakRef(publication);
    this.collected.register(publication, message);
  }
}
