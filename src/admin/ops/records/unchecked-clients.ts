/**
 * Ends the clients that an mqtt thread has admitted without the stored chains. Any of them may be a stranger.
 */

import { REASON } from '../../../broker/codec/codec.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { within } from '../../../common/base/io/timeout.js';
import { AUTH_RESULT, AUTH_RESULTS } from '../../../common/base/metrics.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { ThreadContext } from '../../control/worker.js';

const UNCHECKED = 'this node has not read the stored logins and rights yet';
/**
 * The first round awaits the messages that the stores have. Their refusals release the wills and messages that
 * waited behind them, which the second round awaits. Nothing follows those, because the clients' input has been
 * dropped, and no refusal is repeated.
 */
const ROUNDS = 2;
/** The node must join its cluster in the end, even if a store never answers. */
const WAIT_MS_MAX = 6 * TIMINGS.refuseAfterMs;

/**
 * Drops the unread input and the wills of the listeners' clients. It resolves when the stores have refused
 * the messages that wait for a majority, which would otherwise be stored as soon as the node links to its
 * cluster.
 */
export async function endUncheckedClients(
  { shard, env }: Pick<ThreadContext, 'shard' | 'env'>,
  listeners: readonly string[],
): Promise<void> {
  shard.turns.beginTurn();
  for (const connection of [...shard.server.connections.all()]) {
    if (!listeners.includes(connection.access.name)) continue;
    if (connection.session === null) connection.connect?.refuse(REASON.serverUnavailable, UNCHECKED);
    else connection.disconnect(REASON.useAnotherServer, UNCHECKED, 'drop-will');
  }
  shard.turns.endTurn();
  if (shard.counters.values[AUTH_RESULTS + AUTH_RESULT.ACCEPTED] === 0) return;
  env.log.warn(
    { listeners },
    `${UNCHECKED}, so it ends its clients, and drops their wills and unstored messages`,
  );
  const isLate = await shard.router.caller.withoutRepeats(() =>
    within(WAIT_MS_MAX, awaitStores(shard), true),
  );
  if (isLate)
    env.log.error({}, 'a store still holds messages of those clients, and may pass them to the cluster');
}

async function awaitStores({ turns, router }: Shard): Promise<void> {
  // A refused status may be waiting for the next tick.
  for (let round = 0; round < ROUNDS; round++)
    await new Promise<void>(resolve => turns.atNextTick(() => router.caller.whenStored(resolve)));
}
