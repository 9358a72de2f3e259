import { NO_BYTES } from '../../common/base/bytes.js';
import type { Message } from '../../common/contract/message.js';

/** A retained message that owns its bytes. */
export interface StoredMessage extends Omit<Message, 'origin'> {
  readonly topic: Buffer;
  readonly properties: Buffer;
  readonly payload: Buffer;
}

export interface RetainedPage {
  readonly messages: readonly StoredMessage[];
  /** The cursor of the next page, if there is one. */
  readonly next: Buffer | undefined;
}

/** Reads a page of this broker's retained messages. It calls `done` later, with undefined if the store did not answer. */
export type ReadRetained = (
  filter: string,
  cursor: Buffer,
  done: (page: RetainedPage | undefined) => void,
) => void;

/** Reads the retained messages of some filters, one page for each call of `step`. */
export class RetainedScan {
  private readonly read: ReadRetained;
  private readonly filters: string[];
  private cursor: Buffer = NO_BYTES;
  private isReading = false;
  private isCancelled = false;

  constructor(read: ReadRetained, filters: readonly string[]) {
    this.read = read;
    this.filters = [...filters];
  }

  get isDone(): boolean {
    return this.filters.length === 0;
  }

  /** Requests the next page, unless one is requested. A page that the store does not deliver is left to the next call. */
  step(onPage: (messages: readonly StoredMessage[]) => void): void {
    if (this.isReading || this.isDone) return;
    this.isReading = true;
    this.read(this.filters[0]!, this.cursor, page => {
      this.isReading = false;
      if (page === undefined || this.isCancelled) return;
      this.cursor = page.next ?? NO_BYTES;
      if (page.next === undefined) this.filters.shift();
      onPage(page.messages);
    });
  }

  cancel(): void {
    this.isCancelled = true;
  }
}
