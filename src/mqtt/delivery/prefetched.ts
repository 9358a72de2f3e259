import { BUFFERS } from '../../base/buffer-pool.js';
import { ByteReader } from '../../base/bytes.js';
import { Fifo } from '../../base/fifo.js';
import { viewOf, WordCopy } from '../../base/word-copy.js';
import { CREDIT_BYTES } from '../../contract/inbox-push.js';

const PAGE_BYTES = 16 * CREDIT_BYTES;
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
 * Keeps the entries that the inbox has pushed ahead for a fast client, in their stored form and in buffers of the pool. Each
 * takes one unit of credit.
 */
export class Prefetched {
  private readonly pages = new Fifo<Page>();
  private last: Page | undefined;
  /** The offset of the oldest entry in the first page. */
  private start = 0;

  get isEmpty(): boolean {
    return this.last === undefined;
  }

  /** Copies the entry that `reader` spans, which has at most `CREDIT_BYTES`. */
  push(seq: number, { bytes, position, end }: ByteReader): void {
    const length = end - position;
    let page = this.last;
    if (page === undefined || page.end + HEAD_BYTES + length > PAGE_BYTES) {
      const buffer = BUFFERS.take(PAGE_BYTES);
      this.pages.push((page = this.last = { bytes: buffer, words: viewOf(buffer), end: 0 }));
    }
    page.words.setFloat64(page.end, seq, true);
    page.words.setUint16(page.end + LENGTH_AT, length, true);
    COPIER.copy(bytes, position, end, page.bytes, page.words, page.end + HEAD_BYTES);
    page.end += HEAD_BYTES + length;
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

  shift(): void {
    const page = this.pages.at(0)!;
    this.start = this.endIn(page);
    if (this.start < page.end) return;
    BUFFERS.give(this.pages.shift()!.bytes);
    this.start = 0;
    if (page === this.last) this.last = undefined;
  }

  private endIn({ words }: Page): number {
    return this.start + HEAD_BYTES + words.getUint16(this.start + LENGTH_AT, true);
  }
}
