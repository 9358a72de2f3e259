/** Passes stored sessions to another user at an operator's request. */

import type { Outcome, RequestOf } from '../../../common/clients/requests.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { writePass } from '../../../common/contract/inbox.js';
import { ownerOf } from '../../../common/contract/owner.js';
import { callback } from '../peers/caller.js';
import type { Shard } from '../shard.js';
import { STORE_UNAVAILABLE } from './calls.js';

/** Resolves with the number of sessions that were passed. */
export async function passSessions(
  shard: Shard,
  request: RequestOf<'passSessions'>,
): Promise<Outcome<number>> {
  const statuses = await Promise.all(request.clientIds.map(clientId => pass(shard, request, clientId)));
  if (statuses.some(status => status !== STATUS.OK && status !== STATUS.GONE)) return STORE_UNAVAILABLE;
  return { kind: 'ok', value: statuses.filter(status => status === STATUS.OK).length };
}

function pass(
  { caller, router, sessions }: Shard,
  { tenant, from, to }: RequestOf<'passSessions'>,
  clientId: string,
): Promise<Status> {
  const { promise, resolve } = Promise.withResolvers<Status>();
  const call = callback(resolve, () => resolve(STATUS.UNAVAILABLE));
  writePass(caller.begin(OP.INBOX_PASS, call), {
    tenant,
    clientId,
    to: sessions.owners.withListOf(ownerOf(to, clientId), { tenant, user: to }),
    from: from === undefined ? undefined : ownerOf(from, clientId),
  });
  caller.send(router.storeOf(tenant));
  return promise;
}
