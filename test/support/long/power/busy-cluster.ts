/** A process that plays the rounds of cluster-rounds.ts on three stores. It sends a PUBACK after each, as busy-store.ts does. */
import { writeSync } from 'node:fs';
import { assert } from '../../../../src/common/base/assert.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import {
  acked,
  attachRequest,
  insertRequest,
  readAttachReply,
  subscribeRequest,
  to,
} from '../../unit/storage/inbox/inbox-calls.js';
import { message } from '../../unit/storage/kv/store-harness.js';
import { batchRequest, setRequest } from '../../unit/storage/retain/retain-calls.js';
import {
  isNeverAcknowledged,
  LAG,
  openCluster,
  payloadOf,
  ROUND_MESSAGES,
  retainedOf,
} from './cluster-rounds.js';

const [root, rounds] = process.argv.slice(2);
const { cluster, close } = openCluster(root!, 0);
const { stores } = cluster;
const home = stores[0]!;

const attaching = home.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'reader', nowMs: home.nowMs }));
cluster.pass(200);
const { attachment } = readAttachReply(home.reply(attaching)!);
home.ask(1, OP.INBOX_SUBSCRIBE, subscribeRequest(attachment, to('queued')));
cluster.pass(200);

for (let round = 0; round < Number(rounds); round++) {
  const store = stores[round % stores.length]!;
  const seqs = Array.from({ length: ROUND_MESSAGES }, (_, at) => round * ROUND_MESSAGES + at + 1);
  const calls = seqs.map(seq =>
    store.ask(1, OP.INBOX_INSERT, insertRequest(message('queued', payloadOf(seq)))),
  );
  const sets = retainedOf(round).map(([topic, payload]) => setRequest(topic, payload));
  calls.push(store.ask(1, OP.RETAIN_BATCH, batchRequest(...sets)));
  cluster.settle();
  for (const call of calls) assert(store.reply(call)?.u8() === STATUS.OK, 'a round is stored');
  writeSync(1, Buffer.of(0x40, 2, 0, 1));
  for (const seq of seqs)
    if (seq > LAG && !isNeverAcknowledged(seq - LAG)) acked(home, attachment, seq - LAG);
  cluster.pass(200);
}
await close();
