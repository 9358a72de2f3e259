import type { Log } from '../../base/env.js';
import type { Config } from '../../config/config.js';
import { Message } from '../../contract/message.js';
import { splitLogin } from '../../plugin/credentials.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { parseFilter } from '../../topic/topic.js';
import type { MosquittoDb, StoredMessage, StoredSession } from './mosquitto-db.js';
import { OfflineStore } from './offline-store.js';

export interface ImportResult {
  readonly sessions: number;
  readonly retained: number;
  /** Describes each item that was not imported, with the limit that excluded it. */
  readonly left: readonly string[];
}

/** Imports a mosquitto.db into the store of a stopped node. Throws the errors of `OfflineStore`. */
export async function importMosquitto(found: MosquittoDb, config: Config, log: Log): Promise<ImportResult> {
  const store = new OfflineStore(config, log);
  const nowMs = Date.now();
  const left: string[] = [];
  let retained = 0;
  let sessions = 0;
  try {
    for (const stored of found.retained) {
      const message = messageOf(stored, true, nowMs);
      if (message === undefined) continue;
      if (store.retain(DEFAULT_TENANT, message)) retained++;
      else
        left.push(
          `the retained message of ${stored.topic} (limits.retainedMessagesMax, limits.retainedBytesMax)`,
        );
    }
    for (const session of found.sessions) {
      if (session.expirySeconds === 0) continue;
      addSession(store, session, config, nowMs, left);
      sessions++;
    }
  } finally {
    await store.close();
  }
  return { sessions, retained, left };
}

function addSession(
  store: OfflineStore,
  { clientId, userName, expirySeconds, subscriptions, queue }: StoredSession,
  { auth, limits }: Config,
  nowMs: number,
  left: string[],
): void {
  // The tenant must be the one that the client gets when it reconnects (plugin/plugin.ts).
  const tenant = auth.passwordFile === undefined ? DEFAULT_TENANT : splitLogin(userName).tenant;
  const topicLimits = {
    levelsMax: limits.topicLevelsMax,
    levelBytesMax: limits.topicLevelBytesMax,
    topicBytesMax: limits.topicBytesMax,
  };
  const known = subscriptions.filter(({ filter }) => {
    const isValid = parseFilter(filter, topicLimits).kind !== 'invalid';
    if (!isValid) left.push(`the subscription of ${clientId} to ${filter} (limits.topic*)`);
    return isValid;
  });
  const dropped = store.addSession(
    tenant,
    clientId,
    Math.min(expirySeconds, limits.sessionExpirySecondsMax),
    known.map(({ filter, options, id }) => ({ filter, options, subscriptionId: id })),
    queue.flatMap(({ message, qos, retain }) => {
      const waiting = messageOf(message, retain, nowMs);
      return waiting === undefined ? [] : [{ message: waiting, qos, retain }];
    }),
  );
  if (dropped > 0)
    left.push(`${dropped} messages for ${clientId} (limits.queueMessagesMax, limits.queueBytesMax)`);
}

/** Converts a stored message. Returns undefined if it has expired. */
function messageOf(stored: StoredMessage, retain: boolean, nowMs: number): Message | undefined {
  const expirySeconds = stored.expiresAt === 0 ? -1 : stored.expiresAt - Math.floor(nowMs / 1000);
  if (stored.expiresAt !== 0 && expirySeconds <= 0) return undefined;
  const { topic, payload, properties, qos } = stored;
  return Object.assign(new Message(), {
    topic,
    payload,
    properties,
    qos,
    retain,
    publishedAtMs: nowMs,
    expirySeconds,
  });
}
