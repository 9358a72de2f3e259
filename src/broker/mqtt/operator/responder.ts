import type { Kind, Responder } from '../../../common/clients/requests.js';
import type { Shard } from '../shard.js';
import { ConnectionReader } from './connection-reader.js';
import { deleteDelayed } from './delayed-deletion.js';
import { publish } from './operator-publisher.js';
import {
  deleteRetained,
  deleteStaleRetained,
  readChildren,
  readRetained,
  searchRetained,
} from './retained-reader.js';
import { changeConnected, changeStored, kick } from './session-changes.js';
import { passSessions } from './session-owners.js';
import { appendEntries, editQueue } from './stored-queues.js';

/** Returns a shard's handlers for the requests of operators (clients/requests.ts). Each runs as a turn of its own. */
export function shardResponder(shard: Shard): Responder<Kind> {
  const reader = new ConnectionReader(shard);
  const inTurn =
    <Request, Response>(handle: (request: Request) => Response) =>
    (request: Request): Response => {
      shard.turns.beginTurn();
      const response = handle(request);
      shard.turns.endTurn();
      return response;
    };
  return {
    findClients: inTurn(request => reader.findClients(request)),
    findSubscriptions: inTurn(request => reader.findSubscriptions(request)),
    describe: inTurn(request => reader.describe(request)),
    queue: inTurn(request => reader.queue(request)),
    delayed: () => null,
    findAbandoned: () => ({ items: [] }),
    endAbandoned: () => [],
    inspect: inTurn(request => reader.inspect(request)),
    kick: inTurn(request => kick(shard, request)),
    changeConnected: inTurn(request => changeConnected(shard, request)),
    changeStored: inTurn(request => changeStored(shard, request)),
    passSessions: inTurn(request => passSessions(shard, request)),
    appendEntries: inTurn(request => appendEntries(shard, request)),
    editQueue: inTurn(request => editQueue(shard, request)),
    publish: inTurn(request => publish(shard, request)),
    retained: inTurn(request => readRetained(shard, request)),
    retainedChildren: inTurn(request => readChildren(shard, request)),
    deleteRetained: inTurn(request => deleteRetained(shard, request)),
    clusterTime: inTurn(() => shard.turns.clusterMs()),
    searchRetained: inTurn(request => searchRetained(shard, request)),
    deleteStaleRetained: inTurn(request => deleteStaleRetained(shard, request)),
    deleteDelayed: inTurn(request => deleteDelayed(shard, request)),
  };
}
