/**
 * Bounds the input that uWebSockets.js holds for the clients of one thread. The library reports only whole messages, and
 * cannot pause a socket. So that memory shows only in the size of the process, and only closing sockets frees it.
 *
 * A client cannot answer a ping in the middle of a frame. Once the input could soon fill the memory, all clients are therefore
 * pinged, and those that stay silent are closed first.
 */

export const TOO_MUCH_HIDDEN = 'unfinished WebSocket messages have filled the memory of this node';
/** The clients are pinged whenever the input has grown by this share of the memory limit, and exceeds the free memory. */
const PING_SHARE = 1 / 32;
/** Below this share, it is not what fills the memory. */
const CLOSING_SHARE = 1 / 8;

export interface InputHolder {
  readonly hiddenBytesMax: number;
  /** The library keeps the buffer of this message for the next one. */
  readonly largestMessageBytes: number;
  ping(): void;
  closeForMemory(): void;
}

export class HiddenInput {
  /** The most that all open sockets can hold. */
  bytesMax = 0;
  private readonly holders = new Set<InputHolder>();
  /** The sockets that have sent nothing since a ping, each with the round of that ping. */
  private readonly silent = new Map<InputHolder, number>();
  private round = 0;
  /** The least input since the last round. */
  private lowestBytes = Number.POSITIVE_INFINITY;

  add(holder: InputHolder): void {
    this.holders.add(holder);
    this.bytesMax += holder.hiddenBytesMax;
  }

  delete(holder: InputHolder): void {
    if (this.holders.delete(holder)) this.bytesMax -= holder.hiddenBytesMax;
    this.heard(holder);
  }

  /** Takes note of a message or a pong. */
  heard(holder: InputHolder): void {
    if (this.silent.size > 0) this.silent.delete(holder);
  }

  /** Takes the measured input of the whole node. Returns the number of sockets that it has closed. */
  onMeasured(bytes: number, limitBytes: number, freeBytes: number, isExhausted: boolean): number {
    if (isExhausted && bytes >= limitBytes * CLOSING_SHARE) return this.closeSuspects();
    this.lowestBytes = Math.min(this.lowestBytes, bytes);
    if (bytes < freeBytes || bytes - this.lowestBytes < limitBytes * PING_SHARE) return 0;
    this.lowestBytes = bytes;
    this.round++;
    for (const holder of this.holders.difference(this.silent)) {
      this.silent.set(holder, this.round);
      holder.ping();
    }
    return 0;
  }

  /** The answers to the last round may still be under way. A client can also answer between the fragments of a message. */
  private closeSuspects(): number {
    const silent = [...this.silent.keys()];
    const overdue = silent.filter(holder => this.silent.get(holder)! < this.round);
    const suspects = [overdue, silent].find(({ length }) => length > 0) ?? this.largestAndNewest();
    for (const holder of suspects) {
      this.delete(holder);
      holder.closeForMemory();
    }
    return suspects.length;
  }

  /** Returns a quarter of the sockets, because the next measurement decides anew. */
  private largestAndNewest(): InputHolder[] {
    const sizeOf = ({ largestMessageBytes }: InputHolder) => largestMessageBytes >> 16;
    return [...this.holders]
      .sort((one, other) => sizeOf(one) - sizeOf(other))
      .slice(Math.floor(this.holders.size * (3 / 4)));
  }
}

/** The sockets of this thread. */
export const HIDDEN_INPUT = new HiddenInput();
