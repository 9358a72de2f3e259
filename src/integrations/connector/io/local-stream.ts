import type { ConnectionSocket, LocalBridge } from '../../../broker/mqtt/connection/connection-socket.js';
import type { Accept } from '../../../broker/transport/transport.js';
import type { Stream, StreamHandler } from '../client.js';
import { Batch } from './batch.js';

/** Connects a bridge to the shard of its own thread. Each side gets the other's bytes in a later turn. */
export function openLocalStream(accept: Accept, bridge: LocalBridge, handler: StreamHandler): Stream {
  let isClosed = false;
  const toBridge = new Batch(bytes => handler.onData(bytes));
  const toBroker = new Batch(bytes => {
    if (isClosed) return;
    connection.onData(bytes, 0, bytes.length);
    handler.onDrain();
  });
  const close = () => {
    if (isClosed) return;
    isClosed = true;
    setImmediate(() => {
      toBridge.flush();
      connection.onClose(undefined);
      handler.onClose('the broker closed it');
    });
  };
  const socket: ConnectionSocket = {
    transport: 'tcp',
    // The address is empty, so that no ban of an address range matches it.
    remoteAddress: '',
    remotePort: 0,
    certificate: undefined,
    admitted: true,
    bridge,
    pendingBytes: 0,
    write(bytes) {
      // The bytes are copied, because the broker reuses its memory.
      if (!isClosed) toBridge.push(Buffer.from(bytes));
      return 0;
    },
    pause() {
      toBroker.isHeld = true;
    },
    resume() {
      toBroker.isHeld = false;
      toBroker.flushSoon();
    },
    end: close,
    destroy: close,
  };
  const connection = accept(socket);
  setImmediate(() => handler.onOpen());
  return {
    get pendingBytes() {
      return toBroker.bytes;
    },
    write: bytes => toBroker.push(bytes),
    setPaused(isPaused) {
      toBridge.isHeld = isPaused;
      toBridge.flushSoon();
    },
    end() {
      // A node that stops may close the connection before the next turn.
      if (!toBroker.isHeld) toBroker.flush();
      setImmediate(close);
    },
  };
}
