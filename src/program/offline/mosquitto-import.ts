import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Config } from '../../broker/config/config.js';
import { limitsInForce } from '../../broker/config/limits.js';
import { ByteWriter } from '../../common/base/bytes.js';
import type { Log } from '../../common/base/env.js';
import { Message, writeMessage } from '../../common/contract/message.js';
import { writeTargetPart } from '../../common/contract/queue-entry.js';
import { OPTION } from '../../common/contract/subscription.js';
import { splitLogin } from '../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';
import { matches, parseFilter } from '../../common/topic/topic.js';
import type { QueuedEntry, SessionExport } from '../../storage/inbox/format/import-commands.js';
import type { MosquittoDb, QueuedMessage, StoredMessage, StoredSession } from './mosquitto-db.js';
import { OfflineStore } from './offline-store.js';

/**
 * Imports a mosquitto.db into the store of a stopped node, so that clients can finish the exchanges that they began with
 * mosquitto.
 *
 * - A queued message keeps its packet id, by which a client recognizes a QoS 2 message that it has already.
 * - mosquitto delivers a QoS 2 message when the PUBREL arrives, and ShoalMQ before it sends the PUBREC. The import
 *   therefore delivers the messages that lie between the two, and marks their packet ids as received.
 */
export interface ImportOptions {
  readonly config: Config;
  readonly log: Log;
  /** Returns true for the local end of one of mosquitto's own bridges, which no client will ever resume. */
  readonly isBridge: (clientId: string) => boolean;
  /** The import adds to these numbers as it proceeds. */
  readonly counts: { retained: number; sessions: number };
  readonly onWritten: (bytes: number) => void;
}

export interface ImportResult {
  /** Describes each item that a limit excluded. */
  readonly left: readonly string[];
  /** The client ids of the bridge sessions that were skipped. */
  readonly bridges: readonly string[];
}

/** The number of sessions or retained messages that share a flush. */
const BATCH_ITEMS = 2000;
const PACKET_IDS = 65_535;

/** Imports the database. Throws the errors of `OfflineStore`. */
export async function importMosquitto(found: MosquittoDb, options: ImportOptions): Promise<ImportResult> {
  const { config, log, isBridge, counts } = options;
  const converter = new Converter(found, config, Date.now());
  const { left } = converter;
  const persistent = found.sessions.filter(({ expirySeconds }) => expirySeconds > 0);
  const store = await OfflineStore.open(config, log);
  store.onWritten = options.onWritten;
  try {
    for (const [tenant, messages] of converter.retained())
      for await (const batch of batchesOf(messages)) {
        const refused = store.retain(tenant, batch);
        counts.retained += batch.length - refused.length;
        for (const { topic } of refused)
          left.push(`the retained message of ${topic} (limits.retainedMessagesMax, limits.retainedBytesMax)`);
      }
    for await (const batch of batchesOf(persistent.filter(({ clientId }) => !isBridge(clientId)))) {
      store.addSessions(batch.map(session => converter.session(session)));
      counts.sessions += batch.length;
    }
  } finally {
    await store.close();
  }
  return { left, bridges: found.sessions.map(({ clientId }) => clientId).filter(isBridge) };
}

/** Yields batches, and lets timers run between them. */
async function* batchesOf<T>(items: readonly T[]): AsyncGenerator<T[]> {
  for (let at = 0; at < items.length; at += BATCH_ITEMS) {
    yield items.slice(at, at + BATCH_ITEMS);
    await nextTurn();
  }
}

/** A QoS 2 message that mosquitto has acknowledged with PUBREC, but not delivered. */
interface Undelivered {
  readonly tenant: string;
  readonly publisher: string;
  readonly topic: string;
  readonly message: StoredMessage;
}

/** A message for a session's queue. A `packetId` of 0 takes the next free id. */
type Delivery = Omit<QueuedMessage, 'subscriptionId'> & { readonly ids: readonly number[] };

/** Converts mosquitto's records into ours. */
class Converter {
  readonly left: string[] = [];
  private readonly found: MosquittoDb;
  private readonly config: Config;
  private readonly nowMs: number;
  private readonly undelivered: readonly Undelivered[];
  private readonly writer = new ByteWriter(1024);

  constructor(found: MosquittoDb, config: Config, nowMs: number) {
    this.found = found;
    this.config = config;
    this.nowMs = nowMs;
    this.undelivered = found.sessions.flatMap(session =>
      session.unreleased
        .filter(({ message }) => message.topic.length > 0)
        .map(({ message }) => ({
          tenant: this.tenantOf(session),
          publisher: session.clientId,
          topic: message.topic.toString(),
          message,
        })),
    );
  }

  /** Returns the tenant that the client gets when it reconnects (plugin/plugin.ts). */
  private tenantOf({ userName }: StoredSession): string {
    return this.config.auth.passwordFile === undefined ? DEFAULT_TENANT : splitLogin(userName).tenant;
  }

  /** Returns the retained messages by tenant. An undelivered message replaces or clears the one of its topic. */
  retained(): [tenant: string, messages: Message[]][] {
    const first = new Map(this.found.retained.map(message => [message.topic.toString(), message]));
    const tenants = new Map([[DEFAULT_TENANT, first]]);
    for (const { tenant, topic, message } of this.undelivered)
      if (message.retain) tenants.getOrInsertComputed(tenant, () => new Map()).set(topic, message);
    return [...tenants].map(([tenant, topics]) => [
      tenant,
      [...topics.values()]
        .filter(stored => stored.payload.length > 0 && !this.isExpired(stored))
        .map(stored => this.messageOf(stored, true)),
    ]);
  }

  session(stored: StoredSession): SessionExport {
    const { clientId, expirySeconds, unreleased } = stored;
    const { topicLevelsMax, topicLevelBytesMax, topicBytesMax, sessionExpirySecondsMax } = limitsInForce(
      this.config.limits,
    );
    const topicLimits = { levelsMax: topicLevelsMax, levelBytesMax: topicLevelBytesMax, topicBytesMax };
    const subscriptions = stored.subscriptions.filter(({ filter }) => {
      const isValid = parseFilter(filter, topicLimits).kind !== 'invalid';
      if (!isValid) this.left.push(`the subscription of ${clientId} to ${filter} (limits.topic*)`);
      return isValid;
    });
    const { queueQos0 } = this.config.features;
    const queued = stored.queue
      .filter(({ qos }) => qos > 0 || queueQos0)
      .map(one => ({
        ...one,
        ids: one.subscriptionId > 0 ? [one.subscriptionId] : [],
      }));
    return {
      tenant: this.tenantOf(stored),
      clientId,
      expirySeconds: Math.min(expirySeconds, sessionExpirySecondsMax),
      detachedAtMs: this.nowMs,
      will: undefined,
      subscriptions: subscriptions.map(({ filter, options, id }) => ({
        filter,
        options: queueQos0 ? options | OPTION.QUEUES_QOS0 : options,
        subscriptionId: id,
      })),
      received: unreleased.map(({ packetId }) => packetId),
      ...this.queueOf([...queued, ...this.deliveriesTo({ ...stored, subscriptions })]),
    };
  }

  private deliveriesTo(session: StoredSession): Delivery[] {
    const ownTenant = this.tenantOf(session);
    return this.undelivered.flatMap(({ tenant, publisher, topic, message }): Delivery[] => {
      const matching = session.subscriptions.filter(
        ({ filter, options }) =>
          matches(filter, topic) && (publisher !== session.clientId || (options & OPTION.NO_LOCAL) === 0),
      );
      const qos = Math.max(0, ...matching.map(({ options }) => options & OPTION.QOS));
      if (tenant !== ownTenant || qos === 0) return [];
      const retain = message.retain && matching.some(({ options }) => options & OPTION.RETAIN_AS_PUBLISHED);
      const ids = matching.map(({ id }) => id).filter(id => id > 0);
      return [{ message, packetId: 0, qos, retain, ids: ids.slice(0, 255), state: 'waiting' }];
    });
  }

  /** Numbers the messages so that each has its old packet id, which is `(seq - 1) % 65535 + 1` (contract/inbox.ts). */
  private queueOf(deliveries: readonly Delivery[]) {
    const queue: QueuedEntry[] = [];
    const pendingPubrels: number[] = [];
    let seq = 0;
    let sentSeq = 0;
    for (const { message, packetId, qos, retain, ids, state } of deliveries) {
      seq += 1;
      if (packetId > 0) seq += (packetId - (seq % PACKET_IDS) + PACKET_IDS) % PACKET_IDS;
      if (state !== 'waiting') sentSeq = seq;
      if (state === 'received') pendingPubrels.push(seq);
      else if (!this.isExpired(message)) {
        writeMessage(writeTargetPart(this.writer.reset(), qos, retain, ids), this.messageOf(message, retain));
        queue.push({ seq, value: this.writer.copy() });
      }
    }
    return { queue, pendingPubrels, sentSeq, nextSeq: seq + 1 };
  }

  private isExpired({ expiresAt }: StoredMessage): boolean {
    return expiresAt !== 0 && expiresAt * 1000 <= this.nowMs;
  }

  private messageOf({ topic, payload, properties, qos, expiresAt }: StoredMessage, retain: boolean): Message {
    const expirySeconds = expiresAt === 0 ? -1 : expiresAt - Math.floor(this.nowMs / 1000);
    const publishedAtMs = this.nowMs;
    return Object.assign(new Message(), {
      topic,
      payload,
      properties,
      qos,
      retain,
      publishedAtMs,
      expirySeconds,
    });
  }
}
