/**
 * Bounds the input that uWebSockets.js holds for the clients of one thread. The library reports only whole messages, and
 * cannot pause a socket. So that memory shows only in the size of the process, and only closing sockets frees it.
 *
 * When the memory is full, the kernel tells how much the library has read from each socket. What the library has not
 * reported of that belongs to an unfinished message.
 */

export const TOO_MUCH_HIDDEN = 'unfinished WebSocket messages have filled the memory of this node';
/** Below this share of the memory limit, the input of the whole node is not what fills the memory. */
const NODE_SHARE_MIN = 1 / 8;
/** The same holds for the input of one thread below this share. */
const THREAD_SHARE_MIN = 1 / 256;

/** Returns the bytes that the process has read from a TCP connection, or undefined if that is unknown. */
export type ReadBytes = (localPort: number, address: string, port: number) => number | undefined;

export interface InputHolder {
  readonly hiddenBytesMax: number;
  hiddenBytes(readBytes: ReadBytes): number;
  closeForMemory(): void;
}

export class HiddenInput {
  /** The most that all open sockets can hold. */
  bytesMax = 0;
  private readonly holders = new Set<InputHolder>();

  add(holder: InputHolder): void {
    this.holders.add(holder);
    this.bytesMax += holder.hiddenBytesMax;
  }

  delete(holder: InputHolder): void {
    if (this.holders.delete(holder)) this.bytesMax -= holder.hiddenBytesMax;
  }

  /**
   * Call it while the memory is exhausted, with the memory of the node that nothing else explains. It closes the sockets that
   * hold most, and among equal ones the newest, until half of the input is freed. Returns their number.
   */
  relieve(unexplainedBytes: number, limitBytes: number, measure: () => ReadBytes): number {
    if (unexplainedBytes < limitBytes * NODE_SHARE_MIN) return 0;
    const readBytes = measure();
    const ranked = [...this.holders]
      .map(holder => ({ holder, bytes: holder.hiddenBytes(readBytes) }))
      .sort((one, other) => one.bytes - other.bytes);
    const heldBytes = ranked.reduce((sum, { bytes }) => sum + bytes, 0);
    if (heldBytes < limitBytes * THREAD_SHARE_MIN) return 0;
    let closed = 0;
    for (let freedBytes = 0; freedBytes < heldBytes / 2; closed++) {
      const { holder, bytes } = ranked.pop()!;
      freedBytes += bytes;
      this.delete(holder);
      holder.closeForMemory();
    }
    return closed;
  }
}

/** The sockets of this thread. */
export const HIDDEN_INPUT = new HiddenInput();
