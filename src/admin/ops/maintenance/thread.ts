import { REASON } from '../../../broker/codec/codec.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** New clients are sent to other nodes while `isClosed`. `isForGood` marks every move as permanent. */
export const REDIRECT = threadMessage<{ readonly isClosed: boolean; readonly isForGood: boolean }>(
  'redirect',
);
/** Sends this many connected clients to other nodes. */
export const MOVE_CLIENTS = threadMessage<number>('move-clients');

export const maintenanceInThread: ThreadFeature = context => {
  const { main, shard } = context;
  let reason: number = REASON.useAnotherServer;
  main.on(REDIRECT, ({ isClosed, isForGood }) => {
    // "Server moved" needs a Server Reference: without one, clients would give up an address that other nodes also serve.
    const hasMoved = isForGood && context.config.shutdown.serverReference !== undefined;
    reason = hasMoved ? REASON.serverMoved : REASON.useAnotherServer;
    shard.server.redirectReason = isClosed ? reason : 0;
  });
  main.on(MOVE_CLIENTS, count => {
    shard.server.sendAway(reason, 'another node is to serve this client', context.willPolicy, count);
  });
};
