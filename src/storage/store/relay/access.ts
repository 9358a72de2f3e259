import type { Agent, AgentOutput } from '../../../cluster/overlay/agent.js';
import type { AgentHost, Rpc } from '../../../cluster/rpc/rpc.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import { NODE_AGENT } from '../../../common/contract/host-ports.js';
import type { ClusterView } from '../../kv/balance/cluster-view.js';
import type { Publication, StoreStatuses } from '../../kv/balance/store-statuses.js';
import { type CallKind, type CallSink, KvClient } from '../../kv/client/client.js';
import { RangeCache } from '../../kv/client/range-cache.js';
import { kvService } from '../../kv/client/service.js';
import { StoreCalls } from '../../kv/client/store-calls.js';
import { randomU53 } from '../../kv/replicated/identity.js';

const MAP = 'stores';
/** Changes of the shared map within this time cause a single update of the route. */
const DEBOUNCE_MS = 20;
/** The longest delay of the timer. */
const SLEEP_MAX_MS = 60_000;

/**
 * The shared map (of the agent `kv`) in which stores publish their status. Every change is copied to `StoreStatuses`.
 */
export class KvMap implements Closable {
  private readonly overlay: AgentHost;
  private readonly name: string;
  private readonly agent: Agent;
  private readonly statuses: StoreStatuses;
  private readonly onChanged: (keys: readonly string[]) => void;
  /** Counts the entries that did not fit the map. Each is written again when its status next changes. */
  refused = 0;

  /** `group` is the store group, or '' for the default group. */
  constructor(
    overlay: AgentHost,
    statuses: StoreStatuses,
    onChanged: (keys: readonly string[]) => void,
    group = '',
  ) {
    this.name = group === '' ? NODE_AGENT.STORES : `${NODE_AGENT.STORES}.${group}`;
    this.overlay = overlay;
    this.statuses = statuses;
    this.onChanged = onChanged;
    this.agent = overlay.host(this.name);
    this.read(this.keys());
  }

  onAgentOutput(output: AgentOutput): void {
    if (output.agent !== this.name || output.kind !== 'map-changed' || output.map !== MAP) return;
    this.read(output.keys);
    this.onChanged(output.keys);
  }

  keys(): readonly string[] {
    return [...this.agent.map(MAP).keys()];
  }

  get(key: string): Uint8Array | undefined {
    return this.agent.map(MAP).get(key);
  }

  private read(keys: readonly string[]): void {
    const map = this.agent.map(MAP);
    for (const key of keys) this.statuses.applyEntry(key, map.get(key));
  }

  /** Writes entries to the map. A store's status outlives its process, because its data is still on disk. */
  publish(changes: readonly Publication[]): void {
    const map = this.agent.map(MAP);
    for (const { key, bytes } of changes) {
      if (bytes === undefined) map.delete(key);
      else if (!map.set(key, bytes, false)) this.refused++;
    }
  }

  close(): void {
    this.overlay.unhost(this.name);
  }
}

interface KvAccessOptions {
  readonly env: Env;
  readonly rpc: Rpc;
  readonly statuses: StoreStatuses;
}

/** A client of the stores for this node. It connects a KvClient to RPC, to a timer and to the stores' statuses. */
export class KvAccess implements Closable {
  readonly client: KvClient;
  private readonly env: Env;
  private readonly statuses: StoreStatuses;
  private readonly route = new RangeCache();
  private readonly calls: StoreCalls;
  private seen: ClusterView | undefined;
  private timer: NodeJS.Timeout | undefined;
  private armedMs = Number.POSITIVE_INFINITY;
  private debounceTimer: NodeJS.Timeout | undefined;
  private isClosed = false;

  constructor({ env, rpc, statuses }: KvAccessOptions) {
    this.env = env;
    this.statuses = statuses;
    const session = 1 + (randomU53(env.random) % (Number.MAX_SAFE_INTEGER - 1));
    this.calls = new StoreCalls(rpc.client(kvService), session, queueMicrotask);
    this.client = new KvClient(session, this.route, this.calls, env);
    this.calls.sink = {
      onResponse: (store, sequence, outcome, output, locations) => {
        this.client.onResponse(store, sequence, outcome, output, locations);
        this.arm();
      },
      lost: (store, hasBegun) => {
        this.client.lost(store, hasBegun);
        this.arm();
      },
    };
    this.refreshRoute();
  }

  /** As {@link KvClient.call}; the deadline is `timeoutMs` from now. */
  call(callKind: CallKind, key: Uint8Array, body: Uint8Array, timeoutMs: number, sink: CallSink): boolean {
    if (this.isClosed) return false;
    const isTaken = this.client.call(callKind, key, body, this.env.clock.monotonicMs() + timeoutMs, sink);
    this.arm();
    return isTaken;
  }

  /** Schedules an update of the route, because a store's status has changed. */
  changed(): void {
    if (this.debounceTimer !== undefined || this.isClosed) return;
    this.debounceTimer = setTimeout(() => {
      this.debounceTimer = undefined;
      this.refreshRoute();
    }, DEBOUNCE_MS);
  }

  private refreshRoute(): void {
    const view = this.statuses.view();
    if (view === this.seen) return;
    this.seen = view;
    this.route.update(view);
    this.client.rangesChanged();
    this.client.tick();
    this.arm();
  }

  private arm(): void {
    const dueMs = this.client.nextDeadlineMs;
    if (this.isClosed || dueMs >= this.armedMs) return;
    clearTimeout(this.timer);
    this.armedMs = dueMs;
    const waitMs = Math.ceil(dueMs - this.env.clock.monotonicMs());
    this.timer = setTimeout(
      () => {
        this.armedMs = Number.POSITIVE_INFINITY;
        this.client.tick();
        this.arm();
      },
      Math.min(Math.max(waitMs, 0), SLEEP_MAX_MS),
    );
  }

  /** Ends all pending calls. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.timer);
    clearTimeout(this.debounceTimer);
    this.calls.close();
    this.client.close();
  }
}
