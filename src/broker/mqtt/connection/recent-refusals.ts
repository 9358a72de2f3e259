import type { RefusalFilter, RefusalGroup, RefusedClient } from '../../../common/clients/refusals.js';

export const REFUSAL_BYTES_MAX = 512 * 1024;
const GROUP_CLIENTS_MAX = 128;
const KEPT_MS = 86_400_000;
const NAME_LENGTH_MAX = 128;
const TEXT_LENGTH_MAX = 384;
/** A client's topic and rule are read at most this often, because it may send many thousand denied messages a second. */
const SAMPLE_MS = 1_000;
/** The estimated memory of a group or a client without its texts. */
const ENTRY_BYTES = 400;

type Cause = Pick<RefusalGroup, 'kind' | 'tenant' | 'reasonCode' | 'cause'>;
type Client = Pick<RefusedClient, 'clientId' | 'user' | 'address' | 'listener'>;

/** All times are monotonic. */
interface Entry {
  count: number;
  readonly firstMs: number;
  lastMs: number;
  bytes: number;
}

interface ClientEntry extends Entry {
  readonly client: Client;
  sample?: Pick<RefusedClient, 'topic' | 'detail'>;
  nextSampleMs: number;
}

/** The maps of groups and of clients have their least recent entry first. */
interface Group extends Entry {
  readonly cause: Cause;
  readonly clients: Map<string, ClientEntry>;
}

interface TenantGroups {
  readonly groups: Map<string, Group>;
  bytes: number;
}

/**
 * Counts a thread's refusals by tenant and cause, and keeps the latest clients of each cause.
 *
 * A flood of clients displaces only those of its own cause, which still counts them. When the memory is full, the tenant
 * that uses the most loses its oldest entries. All clients that have not logged in count as one tenant.
 */
export class RecentRefusals {
  private bytes = 0;
  private readonly nowMs: () => number;
  private readonly tenants = new Map<string | undefined, TenantGroups>();

  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  add(cause: Cause, client: Client, topic?: string, detailOf?: () => string | undefined): void {
    const nowMs = this.nowMs();
    let own = this.tenants.get(cause.tenant);
    if (own === undefined) this.tenants.set(cause.tenant, (own = { groups: new Map(), bytes: 0 }));
    const group = this.countCause(own, cause, nowMs);
    const clientId = cut(client.clientId, NAME_LENGTH_MAX);
    const user = cut(client.user, NAME_LENGTH_MAX);
    const filter = cause.kind === 'subscription' ? cut(topic ?? '', TEXT_LENGTH_MAX) : '';
    const key = `${clientId}\0${user}\0${client.address}\0${client.listener}\0${filter}`;
    const entry = group.clients.get(key) ?? {
      client: { ...client, clientId, user },
      count: 0,
      firstMs: nowMs,
      lastMs: nowMs,
      bytes: 0,
      nextSampleMs: nowMs,
    };
    countAsLatest(group.clients, key, entry, nowMs);
    if (nowMs < entry.nextSampleMs) return;
    entry.nextSampleMs = nowMs + SAMPLE_MS;
    const [shown, detail] = [topic, detailOf?.()].map(text => text && cut(text, TEXT_LENGTH_MAX));
    entry.sample = { topic: shown, detail };
    this.resize(own, entry, bytesOf(key, key, shown, detail));
    if (group.clients.size > GROUP_CLIENTS_MAX) this.forgetClient(own, group, olderTwinOf(entry, group));
    while (this.bytes > REFUSAL_BYTES_MAX) this.shrinkLargest();
  }

  /** Returns the groups of the last day. A search for a text counts only the clients that it finds. */
  read(filter: RefusalFilter, node: string, clusterMs: number): RefusalGroup[] {
    const nowMs = this.nowMs();
    const atMs = (ms: number) => Math.round(clusterMs - nowMs + ms);
    const wanted = filter.contains?.toLowerCase() ?? '';
    const isFound = ({ client: { clientId, user, address }, sample, lastMs }: ClientEntry) =>
      nowMs - lastMs < KEPT_MS &&
      [clientId, user, address, sample?.topic].some(text => text?.toLowerCase().includes(wanted));
    const groups = [...this.tenants.values()].flatMap(own => [...own.groups.values()]);
    return groups.flatMap(group => {
      const found = isSelected(group.cause, filter)
        ? [...group.clients.values()].filter(isFound).reverse()
        : [];
      if (found.length === 0) return [];
      const counted: Entry[] = wanted === '' ? [group] : found;
      return {
        ...group.cause,
        count: counted.reduce((sum, { count }) => sum + count, 0),
        firstAtMs: atMs(Math.min(...counted.map(({ firstMs }) => firstMs))),
        lastAtMs: atMs(found[0]!.lastMs),
        clients: found.map(({ client, sample, count, lastMs }) => ({
          ...client,
          ...sample,
          node,
          count,
          lastAtMs: atMs(lastMs),
        })),
      };
    });
  }

  private countCause(own: TenantGroups, cause: Cause, nowMs: number): Group {
    const text = cut(cause.cause, TEXT_LENGTH_MAX);
    const key = `${cause.kind}\0${cause.reasonCode}\0${text}`;
    let group = own.groups.get(key);
    if (group === undefined) {
      group = {
        cause: { ...cause, cause: text },
        clients: new Map(),
        count: 0,
        firstMs: nowMs,
        lastMs: nowMs,
        bytes: 0,
      };
      this.resize(own, group, bytesOf(key, text, cause.tenant));
    }
    countAsLatest(own.groups, key, group, nowMs);
    return group;
  }

  private shrinkLargest(): void {
    const own = [...this.tenants.values()].reduce((largest, one) =>
      one.bytes > largest.bytes ? one : largest,
    );
    const [key, group] = own.groups.entries().next().value!;
    this.forgetClient(own, group);
    if (group.clients.size > 0) return;
    own.groups.delete(key);
    this.resize(own, group, 0);
    if (own.groups.size === 0) this.tenants.delete(group.cause.tenant);
  }

  private forgetClient(own: TenantGroups, { clients }: Group, key = clients.keys().next().value!): void {
    this.resize(own, clients.get(key)!, 0);
    clients.delete(key);
  }

  private resize(own: TenantGroups, entry: Entry, bytes: number): void {
    own.bytes += bytes - entry.bytes;
    this.bytes += bytes - entry.bytes;
    entry.bytes = bytes;
  }
}

/**
 * Returns the key of the oldest other entry of a user at an address, which may be a device with random client
 * ids.
 */
function olderTwinOf(entry: ClientEntry, { clients }: Group): string | undefined {
  const { user, address } = entry.client;
  for (const [key, other] of clients)
    if (other !== entry && other.client.address === address && other.client.user === user) return key;
  return undefined;
}

function countAsLatest<One extends Entry>(
  entries: Map<string, One>,
  key: string,
  entry: One,
  nowMs: number,
): void {
  entry.count++;
  entry.lastMs = nowMs;
  entries.delete(key);
  entries.set(key, entry);
}

function isSelected({ tenant, kind }: Cause, filter: RefusalFilter): boolean {
  const isVisible = tenant === undefined ? filter.seesAllTenants : (filter.tenant ?? tenant) === tenant;
  return isVisible && (filter.kind ?? kind) === kind;
}

function bytesOf(...texts: (string | undefined)[]): number {
  return texts.reduce((bytes, text = '') => bytes + 2 * text.length, ENTRY_BYTES);
}

/** The beginning of a long text is copied, because a slice would keep the whole text in memory. */
function cut(text: string, lengthMax: number): string {
  return text.length <= lengthMax ? text : Buffer.from(`${text.slice(0, lengthMax - 1)}…`).toString();
}
