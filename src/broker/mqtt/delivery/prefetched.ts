import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { ByteReader } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import { viewOf, WordCopy } from '../../../common/base/word-copy.js';
import { CREDIT_BYTES, creditFor } from '../../../common/contract/inbox-push.js';

const PAGE_BYTES = 16 * CREDIT_BYTES;
/** The pages of all clients of a thread take at most this much. Further entries go to the `MessageCache`, which can evict them. */
const THREAD_BYTES_MAX = 16 * 1024 * 1024; // @tiny 1024 32768
/** Each entry follows its sequence number and its length. */
const LENGTH_AT = 8;
const HEAD_BYTES = LENGTH_AT + 2;
const COPIER = new WordCopy();
const READER = new ByteReader();

interface Page {
  readonly bytes: Buffer;
  readonly words: DataView;
  end: number;
}

/**
 * Keeps the entries that the inbox has pushed ahead for a fast client, in their stored form and in buffers of the pool.
 */
export class Prefetched {
  private readonly pages = new Fifo<Page>();
  private last: Page | undefined;
  /** The offset of the oldest entry in the first page. */
  private start = 0;
  private thread: { prefetchedBytes: number };

  constructor(thread: Prefetched['thread']) {
    this.thread = thread;
  }

  get isEmpty(): boolean {
    return this.last === undefined;
  }

  /** Copies the entry that `reader` spans. Returns false if it is larger than a page, or if the thread has no room. */
  push(seq: number, { bytes, position, end }: ByteReader): boolean {
    const length = end - position;
    if (HEAD_BYTES + length > PAGE_BYTES) return false;
    let page = this.last;
    if (page === undefined || page.end + HEAD_BYTES + length > PAGE_BYTES) {
      if (this.thread.prefetchedBytes + PAGE_BYTES > THREAD_BYTES_MAX) return false;
      this.thread.prefetchedBytes += PAGE_BYTES;
      const buffer = BUFFERS.take(PAGE_BYTES);
      this.pages.push((page = this.last = { bytes: buffer, words: viewOf(buffer), end: 0 }));
    }
    page.words.setFloat64(page.end, seq, true);
    page.words.setUint16(page.end + LENGTH_AT, length, true);
    COPIER.copy(bytes, position, end, page.bytes, page.words, page.end + HEAD_BYTES);
    page.end += HEAD_BYTES + length;
    return true;
  }

  /** The sequence number of the oldest entry. */
  get seq(): number {
    return this.pages.at(0)!.words.getFloat64(this.start, true);
  }

  /** Returns a reader that spans the oldest entry. It is valid until the next call, or until `shift`. */
  get entry(): ByteReader {
    const page = this.pages.at(0)!;
    return READER.over(page.bytes, this.start + HEAD_BYTES, this.endIn(page));
  }

  /** Removes the oldest entry, and returns its credit. */
  shift(): number {
    const page = this.pages.at(0)!;
    const credit = creditFor(this.endIn(page) - this.start - HEAD_BYTES);
    this.start = this.endIn(page);
    if (this.start < page.end) return credit;
    BUFFERS.give(this.pages.shift()!.bytes);
    this.thread.prefetchedBytes -= PAGE_BYTES;
    this.start = 0;
    if (page === this.last) this.last = undefined;
    return credit;
  }

  /** Stops counting the pages. They are left to the garbage collector, because an entry may just be being sent. */
  abandon(): void {
    this.thread.prefetchedBytes -= this.pages.length * PAGE_BYTES;
    this.thread = { prefetchedBytes: 0 };
  }

  private endIn({ words }: Page): number {
    return this.start + HEAD_BYTES + words.getUint16(this.start + LENGTH_AT, true);
  }
}
