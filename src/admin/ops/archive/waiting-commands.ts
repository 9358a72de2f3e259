/** Finds the commands that wait for a device. Only its queue knows them, because the event of an outcome can be lost. */

import type { MessageView } from '../../../common/clients/clients.js';
import { viewOf } from '../../../common/clients/message-view.js';
import { messageIn } from '../../../common/clients/raw-entries.js';
import type { RequestOf } from '../../../common/clients/requests.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { storedIdOf, transientIdPrefixOf } from '../../../common/contract/deliveries.js';
import { matches } from '../../../common/topic/topic.js';
import type { Command } from '../../../integrations/archive/timeline.js';
import { describeOne } from '../clients/listing.js';
import type { RequestContext } from '../clients/request-context.js';

/** The state of a command behind this many messages is unknown. */
const SLICES_MAX = 20;
const SLICE_MESSAGES = 500;

export interface Waiting {
  readonly commands: readonly Command[];
  readonly missing: readonly string[];
  /** Returns true if the queue has the command with this id. */
  has(id: string): boolean;
  /** Returns true if the command was sent in a clean session that still lasts. Only an event tells its outcome. */
  mayBeInFlight(id: string): boolean;
}

/** `dateOf` turns cluster time into a date. */
export async function findWaiting(
  requests: RequestContext,
  client: ClientKey,
  deliveryTopics: readonly string[],
  dateOf: (timeMs: number) => number,
): Promise<Waiting> {
  const { live } = await describeOne(requests, client);
  const queued = await readQueue(requests, client);
  const inFlightPrefix = live && transientIdPrefixOf(live.connection.connectedAtMs);
  const commands = [...queued]
    .filter(([, { topic, qos }]) => qos > 0 && deliveryTopics.some(filter => matches(filter, topic)))
    .map(([id, { topic, properties, ...message }]): Command => {
      const atMs = Math.floor(dateOf(message.publishedAtMs));
      const { correlationDataBase64 } = properties;
      return {
        kind: 'command',
        atMs,
        id,
        topic,
        publishedAtMs: atMs,
        correlationDataBase64,
        state: 'waiting',
      };
    });
  return {
    commands,
    missing: requests.missing,
    has: id => queued.has(id),
    mayBeInFlight: id => inFlightPrefix !== undefined && id.startsWith(inFlightPrefix),
  };
}

/** Returns the messages by their ids. Those of a clean session get their ids only when they are sent. */
async function readQueue(requests: RequestContext, client: ClientKey): Promise<Map<string, MessageView>> {
  const queued = new Map<string, MessageView>();
  let from: string | undefined = '';
  for (let left = SLICES_MAX; left > 0 && from !== undefined; left--) {
    const request: RequestOf<'queue'> = {
      ...client,
      from,
      limit: SLICE_MESSAGES,
      payloadBytesMax: 0,
      isRaw: true,
    };
    const slice = (await requests.requestAll('queue', request)).find(one => one !== null);
    for (const entry of slice?.raw?.entries ?? []) {
      const view = viewOf(messageIn(entry), 0, 0);
      queued.set(storedIdOf(view.publishedAtMs, entry.seq), view);
    }
    for (const view of slice?.items ?? []) queued.set(`${view.publishedAtMs}-q${queued.size}`, view);
    from = slice?.next;
  }
  return queued;
}
