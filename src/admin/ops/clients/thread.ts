import { shardResponder } from '../../../broker/mqtt/operator/responder.js';
import { isSingleMessage, type Kind, type Responder } from '../../../common/clients/requests.js';
import type { ThreadFeature } from '../../control/worker.js';
import { CLIENTS_REQUEST } from './thread-messages.js';

export const clientsInThread: ThreadFeature = ({ main, shard }) => {
  let responder: Responder<Kind> | undefined;
  main.on(CLIENTS_REQUEST, async requested => {
    await (isSingleMessage(requested) ? main.sharedTurn() : main.ownTurn());
    return (responder ??= shardResponder(shard))[requested.kind](requested.request as never);
  });
};
