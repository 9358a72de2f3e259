import { rpcFailure } from '../src/cluster/rpc/failure.js';
import type { Handlers } from '../src/cluster/rpc/handler.js';
import type { kvService } from '../src/storage/kv/client/service.js';
import { CallsHandler, type StoreHandler } from '../src/storage/kv/client/store-server.js';

/**
 * Returns handlers that serve the `kv` service directly from a store on the same thread. A node relays the service to its
 * store thread instead. `soon` runs a callback once, after the current turn.
 */
export function storeHandlers(
  store: StoreHandler,
  soon: (run: () => void) => void,
): Handlers<typeof kvService.methods> {
  return {
    frames: () => ({ message: bytes => store.frame(bytes) }),
    calls: writer => new CallsHandler(store, writer, soon),
    steer: ({ order }, reply) => store.steer(order, answer => reply.done(answer)),
    state: (_, reply) =>
      reply.failed(rpcFailure('unavailable', 'this server does not serve state transfers')),
  };
}
