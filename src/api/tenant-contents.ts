/** Counts everything that the deletion of a tenant removes (ops/tenants/deletion.ts). The commands and the dashboard share this. */
import { BRIDGE_ID_PREFIX } from '../contract/bridges.js';
import { countAll, countItems, type InputOf, type ResultOf, type RouteName } from './calls.js';

export type Read = <Name extends RouteName>(name: Name, input: InputOf<Name>) => Promise<ResultOf<Name>>;

export interface TenantContents {
  /** The keys are plural nouns, such as `retainedMessages`. */
  readonly counts: Readonly<Record<string, number>>;
  /** False if a node or a store did not answer, so that there may be more. */
  readonly isComplete: boolean;
}

const SESSIONS_PER_PAGE = 500;

function sum<Item>(items: readonly Item[], amountOf: (item: Item) => number | undefined): number {
  return items.reduce((total, item) => total + (amountOf(item) ?? 0), 0);
}

export async function countTenant(read: Read, tenant: string): Promise<TenantContents> {
  const scope = { tenant };
  const [{ usage }, bridges, definitions, queues, letters, archive, overdueRules, keys] = await Promise.all([
    read('GET /api/v1/tenants/:name', { name: tenant }),
    read('GET /api/v1/bridges', scope),
    read('GET /api/v1/definitions', {}),
    read('GET /api/v1/queues', scope),
    read('GET /api/v1/dead-letters', scope),
    read('GET /api/v1/archive/count', scope),
    read('GET /api/v1/overdue-rules', scope),
    read('GET /api/v1/keys', {}),
  ]);
  const ownBridges = bridges.items.filter(one => one.tenant === tenant);
  const isStored = (name: string) => definitions.bridges.some(one => one.name === name && one.isStored);
  const { backlogMessages, ...sessions } = await countSessions(read, tenant);
  const counts = {
    ...sessions,
    retainedMessages: usage.retainedMessages,
    delayedMessages: await countItems(page =>
      read('GET /api/v1/delayed', { ...page, tenant, payloadBytesMax: 0 }),
    ),
    archivedMessages: archive.messages,
    bridgesAndSinks: ownBridges.filter(({ name }) => isStored(name)).length,
    backlogMessages:
      backlogMessages + sum(ownBridges, one => (one.durable === false ? one.backlog?.messages : 0)),
    jobQueues: queues.items.filter(({ source }) => source === 'api').length,
    jobs: sum([...queues.items, ...queues.leftovers], one => one.depth?.messages),
    deadLetters: sum(letters.items, one => one.messages),
    users: await countItems(page => read('GET /api/v1/users', { ...page, tenant })),
    accessRules: await countAll(async cursor => {
      const page = await read('GET /api/v1/access-rules', { cursor, tenant });
      return { ...page, count: sum(page.items, one => (one.tenant === tenant ? one.rules.length : 0)) };
    }),
    overdueRules: overdueRules.items.filter(({ source }) => source === 'api').length,
    bans: await countItems(async page => {
      const { items, cursor } = await read('GET /api/v1/bans', { ...page, tenant });
      return { items: items.filter(ban => ban.tenant === tenant), cursor };
    }),
    apiKeys: keys.items.filter(key => key.tenant === tenant && key.source === 'stored').length,
  };
  const isComplete =
    archive.isComplete &&
    [bridges, queues, letters].every(({ missing }) => missing.length === 0) &&
    queues.items.every(({ depth }) => depth !== undefined);
  return { counts, isComplete };
}

/** The session of a bridge or sink holds its backlog, also if the sink serves all tenants. */
async function countSessions(read: Read, tenant: string) {
  let queuedMessages = 0;
  let backlogMessages = 0;
  const storedSessions = await countAll(async from => {
    const { items, cursor } = await read('GET /api/v1/clients', {
      tenant,
      limit: SESSIONS_PER_PAGE,
      cursor: from,
    });
    const stored = items.filter(one => one.persistent && !one.clientId.startsWith(BRIDGE_ID_PREFIX));
    queuedMessages += sum(stored, one => one.queuedMessages);
    backlogMessages += sum(items, one => (isBridge(one.clientId) ? one.queuedMessages : 0));
    return { count: stored.length, cursor };
  });
  return { storedSessions, queuedMessages, backlogMessages };
}

/** The ids of queues and of dead letters have a further slash. */
function isBridge(clientId: string): boolean {
  return clientId.startsWith(BRIDGE_ID_PREFIX) && !clientId.includes('/', BRIDGE_ID_PREFIX.length);
}

const NOUNS: Readonly<Record<string, readonly [one: string, many: string]>> = {
  bridgesAndSinks: ['bridge or sink', 'bridges and sinks'],
  backlogMessages: ['message that waits for a bridge or sink', 'messages that wait for bridges and sinks'],
  apiKeys: ['API key', 'API keys'],
};

/** Words a count whose key is a plural noun. */
export function countText(key: string, count: number): string {
  const words = key.replace(/[A-Z]/g, letter => ` ${letter.toLowerCase()}`);
  const [one, many] = NOUNS[key] ?? [words.slice(0, -1), words];
  return `${count} ${count === 1 ? one : many}`;
}

/** Returns a phrase for each kind that the tenant has. */
export function contentsTexts({ counts, isComplete }: TenantContents): string[] {
  return [
    ...Object.entries(counts).flatMap(([key, count]) => (count > 0 ? countText(key, count) : [])),
    'its settings and the history of its devices',
    ...(isComplete ? [] : ['possibly more that could not be counted']),
  ];
}
