import type { OnReadOpts, Socket } from 'node:net';
import type { ConnectionHandler } from '../greeting.js';
import type { LinkStream } from '../link.js';

/** The read buffer that a thread's plain TCP links share. A buffer per read kept the garbage collector busy. */
const READ_BUFFER = Buffer.allocUnsafeSlow(256 * 1024);

/** A TCP or TLS connection of a link. */
export class SocketConnection implements LinkStream {
  handler: ConnectionHandler | null = null;
  readonly socket: Socket;
  private isBlocked = false;
  private reason = 'closed by the other end';

  /** `open` returns the socket, which may or may not use the given `onread` option. */
  constructor(open: (onread: OnReadOpts) => Socket) {
    const callback = (length: number) => {
      this.handler?.onData(READ_BUFFER, 0, length);
      return true;
    };
    const socket = open({ buffer: READ_BUFFER, callback });
    this.socket = socket;
    socket.setNoDelay(true);
    socket.on('data', (bytes: Buffer) => this.handler?.onData(bytes, 0, bytes.length));
    // 'close' follows each error.
    socket.on('error', error => {
      this.reason = (error as NodeJS.ErrnoException).code ?? error.message;
    });
    socket.on('close', () => {
      const { handler } = this;
      this.handler = null;
      handler?.onClose(this.reason);
    });
  }

  write(bytes: Buffer): boolean {
    this.socket.write(bytes, this.onWritten);
    this.isBlocked = this.socket.writableLength > 0;
    return !this.isBlocked;
  }

  private readonly onWritten = (): void => {
    if (!this.isBlocked || this.socket.writableLength > 0) return;
    this.isBlocked = false;
    this.handler?.onDrain();
  };

  pause(): void {
    this.socket.pause();
  }

  resume(): void {
    this.socket.resume();
  }

  destroy(): void {
    this.handler = null;
    this.socket.destroy();
  }
}
