import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { append } from '../../../broker/mqtt/operator/stored-queues.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { ownLimits } from '../../../common/base/queue-limits.js';
import { refused } from '../../../common/clients/forecast.js';
import { isQueued } from '../../../common/clients/raw-entries.js';
import { BIRTHS_ID_PREFIX } from '../../../common/contract/bridges.js';
import { Message } from '../../../common/contract/message.js';
import { type Delivery, OwnSession } from '../../connector/io/own-session.js';
import type { Checkpoint } from '../sparkplug-stage.js';

/** The topics of the entries. A barrier has a random payload, and shows its writer that all earlier entries have arrived. */
type Kind = 'snapshot' | 'changes' | 'barrier';

/** The session of a sink that is removed ends after this time. */
const EXPIRY_SECONDS = 30 * 86_400;
const RETRY_MS = 1_000;
const POLL_MS = 10;

/**
 * Keeps the checkpoints of a sink (sparkplug-stage.ts) as the queue of a session without subscriptions. They are thus
 * replicated, backed up and moved with their tenant, and no client can read or change them. An entry stays unacknowledged
 * until a later snapshot has arrived.
 */
export class Checkpoints {
  private readonly shard: Shard;
  private readonly key: { readonly tenant: string; readonly clientId: string };
  private readonly session: OwnSession;
  private entries: Delivery[] = [];
  /** The payload of the barrier that `load` waits for. */
  private barrier: Buffer | undefined;
  private isConnected = false;
  /** The reason why the session's last connection has ended. */
  private problem: string | undefined;

  constructor(shard: Shard, env: ClusterEnv, tenant: string, sinkName: string) {
    const clientId = BIRTHS_ID_PREFIX + sinkName;
    const forecast = () =>
      refused('bridge-drops', "the session only keeps a sink's births", 'Ask about the sink.');
    this.shard = shard;
    this.key = { tenant, clientId };
    this.session = new OwnSession({
      shard,
      clock: env.clock,
      clientId,
      local: { tenant, ...ownLimits({}), forecast },
      filters: [],
      inflightMax: 0xffff,
      expirySeconds: EXPIRY_SECONDS,
      isFull: () => false,
      onMessage: entry => this.onEntry(entry),
      onReady: () => {
        this.isConnected = true;
      },
      onLost: reason => {
        this.problem = reason;
        this.isConnected = false;
        this.entries = [];
      },
    });
  }

  tick(): void {
    this.session.tick();
  }

  close(): void {
    this.session.disconnect();
  }

  /** If the store has no room even for a barrier, the entries have a second to arrive. Rejects if a connection fails. */
  async load(isWanted: () => boolean): Promise<Checkpoint[]> {
    const barrier = (this.barrier = Buffer.from(randomUUID()));
    const waitFor = async (isDone: () => boolean) => {
      while (isWanted() && this.problem === undefined && !isDone()) await sleep(POLL_MS);
      if (this.problem !== undefined) throw new Error(`its births cannot be read: ${this.problem}`);
    };
    this.problem = undefined;
    await waitFor(() => this.isConnected);
    const isStored = await this.append('barrier', barrier, isWanted);
    if (!isStored) await sleep(RETRY_MS, undefined, { ref: false });
    await waitFor(() => !isStored || this.barrier !== barrier);
    return this.entries
      .filter(entry => kindOf(entry) !== 'barrier')
      .map(entry => ({ isSnapshot: kindOf(entry) === 'snapshot', bytes: payloadOf(entry) }));
  }

  save({ isSnapshot, bytes }: Checkpoint, isWanted: () => boolean): Promise<boolean> {
    return this.append(isSnapshot ? 'snapshot' : 'changes', bytes, isWanted);
  }

  /** Tries until the store has answered, and returns whether it has taken the entry. */
  private async append(kind: Kind, payload: Uint8Array, isWanted: () => boolean): Promise<boolean> {
    const { shard } = this;
    const publishedAtMs = shard.turns.clusterMs();
    const message = { ...new Message(), qos: 1, publishedAtMs, topic: Buffer.from(kind), payload };
    while (isWanted()) {
      const result = await append(shard, this.key, message, []);
      if (result !== 'failed') return isQueued(result);
      await sleep(RETRY_MS, undefined, { ref: false });
    }
    return false;
  }

  private onEntry(entry: Delivery): void {
    if (this.barrier?.equals(payloadOf(entry))) this.barrier = undefined;
    if (kindOf(entry) === 'snapshot') for (const earlier of this.entries.splice(0)) earlier.acknowledge();
    if (entry.seq !== 0) this.entries.push(entry);
  }
}

function kindOf({ publication }: Delivery): string {
  return publication.topicBytes.toString();
}

function payloadOf({ publication: { buffer, payloadStart, payloadEnd } }: Delivery): Buffer {
  return buffer.subarray(payloadStart, payloadEnd);
}
