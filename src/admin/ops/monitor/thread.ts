import type { Activity } from '../../../broker/mqtt/connection/activity.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { type FileState, hungFileStates } from '../../../common/base/io/watched-file.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import type { Loss } from '../../../common/contract/drops.js';
import type { FillingQueue, FullQueue } from '../../../common/contract/events.js';
import type { OfflineReport } from '../../../common/contract/shortages.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

export const FULL_QUEUE = threadMessage<FullQueue>('full-queue');
export const LOSS = threadMessage<Loss>('loss');
/** A store sends this once a second while it has such queues. */
export const FILLING_QUEUES = threadMessage<readonly FillingQueue[]>('filling-queues');
export const OFFLINE_SESSIONS = threadMessage<OfflineReport>('offline-sessions');
export const FILE_STATES = threadMessage<undefined, readonly FileState[]>('file-states');

export const LOUDNESS = threadMessage<undefined, Loudness>('loudness');

/** The client with the most recent traffic, and the traffic of all clients of its thread. */
export interface LoudClient extends ClientKey {
  readonly amount: number;
  readonly threadAmount: number;
}

export interface Loudness {
  readonly messages: LoudClient | undefined;
  readonly bytesIn: LoudClient | undefined;
}

export const monitorInThread: ThreadFeature = ({ main, shard, fileStates }) => {
  main.on(FILE_STATES, () => [...fileStates(), ...hungFileStates()]);
  main.on(LOUDNESS, () => ({
    messages: loudestOf(shard, (one, nowMs) => one.messagesAt(nowMs)),
    bytesIn: loudestOf(shard, (one, nowMs) => one.bytesInAt(nowMs)),
  }));
  shard.dispatcher.dropLog.report = queue => main.report(FULL_QUEUE, queue);
  shard.drops.losses.report = loss => main.report(LOSS, loss);
};

function loudestOf(
  { server, turns }: Shard,
  amountOf: (one: Activity, nowMs: number) => number,
): LoudClient | undefined {
  let loudest: Omit<LoudClient, 'threadAmount'> | undefined;
  let threadAmount = 0;
  for (const connection of server.connections.all()) {
    const { session } = connection;
    if (session === null) continue;
    const amount = amountOf(connection, turns.clusterMs());
    threadAmount += amount;
    if (amount > (loudest?.amount ?? 0))
      loudest = { tenant: session.tenant.name, clientId: session.clientId, amount };
  }
  return loudest && { ...loudest, threadAmount };
}
