/** Adds entries to the queues of the broker's own sessions, and removes entries from those that have no connection. */

import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { type Appended, messageIn } from '../../../common/clients/raw-entries.js';
import type { Outcome, RequestOf } from '../../../common/clients/requests.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { OP, type Op } from '../../../common/contract/contract.js';
import {
  INSERT_RESULT,
  readAttached,
  WILL,
  writeAttach,
  writeDetach,
  writeSetLimits,
} from '../../../common/contract/inbox.js';
import {
  insertTarget,
  readInserted,
  writeInsert,
  writeSeqs,
  writeTargets,
} from '../../../common/contract/inbox-messages.js';
import { type Message, NO_CAPACITY } from '../../../common/contract/message.js';
import { Publication } from '../message/publication.js';
import type { Shard } from '../shard.js';
import { call, STORE_UNAVAILABLE } from './calls.js';
import { withClientId } from './session-changes.js';

/** Gives messages to one session, or to the sink of that client id if it runs without one. */
export async function appendEntries(shard: Shard, request: RequestOf<'appendEntries'>): Promise<Appended[]> {
  const offer = shard.dispatcher.taps.offerOf(request.tenant, request.clientId);
  if (offer !== undefined)
    return request.entries.map(one =>
      offer(Publication.of(messageIn(one)), one.ids, request.tenant) ? 'queued' : 'full',
    );
  return Promise.all(request.entries.map(one => append(shard, request, messageIn(one), one.ids)));
}

/** The message only changes its queue, so the tenant's quota bounds it only as a dead letter. */
export async function append(
  shard: Shard,
  client: ClientKey,
  message: Message,
  ids: readonly number[],
): Promise<Appended> {
  const { tenant, clientId } = client;
  const noCapacity = shard.tenants.accountOf(tenant).noCapacity & NO_CAPACITY.LETTERS;
  const write = (frame: ByteWriter) => {
    writeInsert(frame, tenant, 0, 0, '', false, message, noCapacity);
    writeTargets(frame, [insertTarget({ clientId, qos: 1, ids })]);
  };
  const result = await call(shard, shard.router.storeOf(tenant), OP.INBOX_INSERT, write, readAppended);
  if (result === 'displaced') countFull(shard, client);
  return result ?? 'failed';
}

function readAppended(body: ByteReader): Appended {
  const { receivers, named } = readInserted(body);
  if (named[0]?.result === INSERT_RESULT.OVERFLOWED) return 'overflowed';
  if (receivers > 0) return named.length === 0 ? 'queued' : 'displaced';
  return named[0]?.result === INSERT_RESULT.GONE ? 'gone' : 'full';
}

/** Counts a message that a full queue has lost, which raises the alarm. */
export function countFull({ drops, dispatcher }: Shard, { tenant, clientId }: ClientKey): void {
  drops.count('queue_full');
  dispatcher.dropLog.queueFull(tenant, clientId, 'limits');
}

/** Attaches a session, which creates it if necessary, changes its queue, and detaches again. */
export function editQueue(shard: Shard, request: RequestOf<'editQueue'>): Promise<Outcome<true>> {
  return withClientId(shard, request, async () =>
    (await attachAndEdit(shard, request)) ? { kind: 'ok', value: true } : STORE_UNAVAILABLE,
  );
}

async function attachAndEdit(shard: Shard, request: RequestOf<'editQueue'>): Promise<boolean> {
  const { tenant, clientId, expirySeconds, limits, removedSeqs = [] } = request;
  const store = shard.router.storeOf(tenant);
  const nowMs = shard.turns.clusterMs();
  const attach = { tenant, clientId, cleanStart: false, expirySeconds, nowMs, hasWill: false };
  const attached = await call(
    shard,
    store,
    OP.INBOX_ATTACH,
    frame => writeAttach(frame, attach),
    readAttached,
  );
  if (attached === undefined) return false;
  const { attachment } = attached;
  const send = (op: Op, write: (frame: ByteWriter) => void) => call(shard, store, op, write, () => true);
  const hasLimits =
    limits === undefined ||
    (await send(OP.INBOX_SUBSCRIBE, frame => writeSetLimits(frame, attachment, limits)));
  // ACKED has no reply. The DETACH behind it succeeds only if the attachment was still valid.
  writeSeqs(shard.caller.begin(OP.INBOX_ACKED, null), attachment, removedSeqs);
  shard.caller.send(store);
  const detach = { attachment, expirySeconds, nowMs, will: WILL.DISCARD, sentSeq: 0 };
  return (await send(OP.INBOX_DETACH, frame => writeDetach(frame, detach))) === true && hasLimits === true;
}
