import type { ClusterClock } from '../../../common/base/env.js';
import {
  ClientsError,
  PAGE_ITEMS_DEFAULT,
  type Page,
  type Paging,
  type Scope,
} from '../../../common/clients/clients.js';
import type {
  AnyThreadKind,
  Kind,
  Outcome,
  RequestOf,
  ResponseOf,
  ThreadRequest,
} from '../../../common/clients/requests.js';
import { type Scan, SLICE_ITEMS_MAX, type Slice } from '../../../common/clients/scan.js';
import { silenceOf } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { NodeName, Responses } from '../../control/nodes.js';
import type { ClientLimits } from './checks.js';
import { type RuleRecords, TopicRights } from './topic-rights.js';

/** The cluster as the asking node sees it. A standalone node is a cluster of one. */
export interface ClusterAccess {
  readonly clock: ClusterClock;
  readonly limits: ClientLimits;
  readonly records: RuleRecords;
  /** Asks the threads of the selected nodes. A node is silent if one of its threads did not answer in time. */
  requestAll(
    request: ThreadRequest,
    among: (node: NodeName) => boolean,
  ): Promise<Pick<Responses<readonly unknown[]>, 'responses' | 'silent'>>;
  nodes(): readonly NodeName[];
  /** Returns the names of the nodes that the cluster has declared dead and still looks for. */
  lost(): readonly string[];
  /** Returns the names of the nodes that have the only replicas of some range of sessions, and are all down. */
  absentHolders?(): readonly string[];
  /** Asks one mqtt thread of any node. Fails with `unavailable` if none answers. */
  requestAny(request: ThreadRequest, tenant: string): Promise<unknown>;
}

/** A search that finds little returns a short page after this time. */
const PAGE_MS_MAX = 1_000;

/** The questions for one request. A node that has failed to answer is not asked again. */
export class RequestContext {
  readonly access: ClusterAccess;
  /** The names of the members that did not answer. Any client that was not found may be connected or stored there. */
  readonly silent: string[] = [];
  private readonly silentIds = new Set<number>();
  private isFirst = true;

  constructor(access: ClusterAccess) {
    this.access = access;
    this.silent.push(...new Set(access.absentHolders?.()));
  }

  /**
   * The nodes that a result names. They include the lost nodes, which may still serve clients beyond a partition, but
   * whose client ids and sessions the cluster has released.
   */
  get missing(): string[] {
    return [...new Set([...this.silent, ...this.access.lost()])].sort();
  }

  /** Returns the responses of the threads of all nodes, or of the named node only. */
  async requestAll<K extends Kind>(kind: K, request: RequestOf<K>, only?: string): Promise<ResponseOf<K>[]> {
    const query = { kind, request, isFirst: this.isFirst };
    this.isFirst = false;
    const { responses, silent } = await this.access.requestAll(
      query,
      ({ id, name }) => !this.silentIds.has(id) && (only === undefined || name === only),
    );
    for (const { id, name } of silent) {
      if (!this.silentIds.has(id)) this.silent.push(name);
      this.silentIds.add(id);
    }
    return responses.flatMap(({ value }) => value) as ResponseOf<K>[];
  }

  async requestAny<K extends AnyThreadKind>(kind: K, request: RequestOf<K>): Promise<ResponseOf<K>> {
    return (await this.access.requestAny({ kind, request, isFirst: true }, request.tenant)) as ResponseOf<K>;
  }

  /** Reads slice after slice until the page is full, the list ends, or a search has taken too long. */
  async page<Item>(paging: Paging, read: (scan: Scan) => Promise<Slice<Item>>): Promise<Page<Item>> {
    const { clock } = this.access;
    const { limit = PAGE_ITEMS_DEFAULT, cursor = '' } = paging;
    const items: Item[] = [];
    let skip = paging.skip ?? 0;
    let endMs: number | undefined;
    let from: string | undefined = Buffer.from(cursor, 'base64url').toString();
    do {
      const count = Math.min(skip + limit - items.length, SLICE_ITEMS_MAX);
      const slice: Slice<Item> = await read({ from, limit: count });
      items.push(...slice.items.slice(skip));
      skip = Math.max(0, skip - slice.items.length);
      from = slice.next;
      // The time counts from the first response, which a silent node may have delayed.
      endMs ??= paging.skip === undefined ? clock.monotonicMs() + PAGE_MS_MAX : Number.POSITIVE_INFINITY;
    } while (from !== undefined && items.length < limit && clock.monotonicMs() < endMs);
    if (paging.mustBeComplete && this.silent.length > 0)
      throw new ClientsError('unavailable', silenceOf(this.silent));
    const next = from === undefined ? undefined : Buffer.from(from).toString('base64url');
    return { items, cursor: next, missing: this.missing };
  }

  rightsOf(scope: Scope): TopicRights {
    return new TopicRights(this.access.records, scope);
  }

  /** Like `page`, but leaves out the messages that the request may not read. */
  messagePage<Item extends { readonly topic: string }>(
    query: Scope & Paging,
    read: (scan: Scan) => Promise<Slice<Item>>,
  ): Promise<Page<Item>> {
    const rights = this.rightsOf(query);
    return this.page(query, async scan => {
      const { items, next } = await read(scan);
      return { items: items.filter(({ topic }) => rights.mayRead(topic)), next };
    });
  }

  /** Returns the error for something that no node has reported. It may exist on a node that did not answer. */
  notFound(message: string): ClientsError {
    if (this.silent.length === 0) return new ClientsError('not-found', message);
    return new ClientsError('unavailable', `${message}; but ${silenceOf(this.silent)}`);
  }
}

export function tenantIn({ tenant }: Scope): string {
  return tenant ?? DEFAULT_TENANT;
}

export function unwrap<T>(outcome: Outcome<T>): T {
  if (outcome.kind === 'ok') return outcome.value;
  throw new ClientsError(outcome.kind, outcome.message);
}
