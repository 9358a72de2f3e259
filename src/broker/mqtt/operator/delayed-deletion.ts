import type { ByteWriter } from '../../../common/base/bytes.js';
import type { Outcome, RequestOf } from '../../../common/clients/requests.js';
import { OP } from '../../../common/contract/contract.js';
import { idOfText, writeDelayedDeletion } from '../../../common/contract/delayed.js';
import type { Shard } from '../shard.js';
import { call, STORE_UNAVAILABLE } from './calls.js';

/** Deletes delayed messages whose ids a store has listed. Resolves with the number of those that were still there. */
export async function deleteDelayed(
  shard: Shard,
  { tenant, ids }: RequestOf<'deleteDelayed'>,
): Promise<Outcome<number>> {
  const write = (frame: ByteWriter) =>
    writeDelayedDeletion(
      frame,
      tenant,
      ids.map(id => idOfText(id)!),
    );
  const store = shard.router.storeOf(tenant);
  const value = await call(shard, store, OP.INBOX_DELAYED_DELETE, write, body => body.u32());
  return value === undefined ? STORE_UNAVAILABLE : { kind: 'ok', value };
}
