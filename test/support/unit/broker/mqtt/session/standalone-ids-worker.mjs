// A thread that claims and releases a few client ids as fast as it can. It throws if another thread has an id that it is granted.
import { randomInt } from 'node:crypto';
import { parentPort, workerData } from 'node:worker_threads';
import { Caller } from '../../../../../../dist/src/broker/mqtt/peers/caller.js';
import { StandaloneIds } from '../../../../../../dist/src/broker/mqtt/session/standalone-ids.js';
import { ByteReader } from '../../../../../../dist/src/common/base/bytes.js';
import { ClientPresence } from '../../../../../../dist/src/common/contract/client-presence.js';
import { OP } from '../../../../../../dist/src/common/contract/contract.js';
import { AsyncBell } from '../../../../../../dist/src/common/rings/io/async-bell.js';
import { TurnLoop } from '../../../../../../dist/src/common/rings/io/loop.js';
import { Mesh } from '../../../../../../dist/src/common/rings/mesh.js';
import { hashKeys } from '../../../../../../dist/src/common/topic/hash.js';

const CLAIMS_MAX = 3;
const { part, presence, words, ids: idCount } = workerData;
const shard = part.self;
const reader = new ByteReader();
const mesh = new Mesh(part, new AsyncBell(part), (peer, bytes, start, end) => {
  if (bytes[start] === OP.REPLY) caller.onReply(peer, bytes, start + 1, end);
  else ids.onEvict(peer, bytes.readUInt32LE(start + 1), reader.over(bytes, start + 5, end));
});
const caller = new Caller(mesh, randomInt(2 ** 31));
const ids = new StandaloneIds({
  presence: new ClientPresence(presence, shard),
  caller,
  links: { shard, shards: part.links.map((_, peer) => peer) },
  keys: hashKeys(7),
  takeOver: () => undefined, // Every owner leaves in the next turn anyway.
  schedule: () => undefined,
});
const leaving = [];
let connections = 0;

function connect() {
  const id = randomInt(idCount);
  const ownership = { tenant: 't', clientId: `c${id}`, connection: ++connections };
  const onClaimed = isGranted => {
    if (!isGranted) return ids.release(ownership);
    const owner = Atomics.compareExchange(words, id, 0, shard + 1);
    if (owner !== 0) throw new Error(`threads ${owner - 1} and ${shard} both have the id ${id}`);
    Atomics.add(words, idCount + shard, 1);
    leaving.push(() => {
      Atomics.store(words, id, 0);
      ids.release(ownership);
    });
  };
  ids.claim(ownership, { onClaimed });
}

const loop = new TurnLoop(mesh, () => {
  for (const leave of leaving.splice(0)) leave();
  if (ids.size < CLAIMS_MAX) connect();
  ids.turn();
  if (ids.size < CLAIMS_MAX || leaving.length > 0) loop.schedule();
});
parentPort.on('message', ({ peer, link }) => {
  mesh.replace(peer, link);
  caller.peerLost(peer);
  loop.schedule();
});
