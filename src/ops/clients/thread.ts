import type { ThreadFeature } from '../../control/worker.js';
import { shardResponder } from '../../mqtt/operator/responder.js';
import { CLIENTS_REQUEST } from './thread-messages.js';

export const clientsInThread: ThreadFeature = ({ main, shard }) => {
  main.on(CLIENTS_REQUEST, async ({ kind, request }) => {
    await main.ownTurn();
    return shardResponder(shard)[kind](request as never);
  });
};
