import { isDeepStrictEqual } from 'node:util';
import type { Env } from '../../base/env.js';
import type { BridgeSettings, Bridges } from '../../config/bridges.js';
import { BRIDGE_ID_PREFIX, type BridgeStatus } from '../../contract/bridges.js';
import { ListenerAccess } from '../../mqtt/auth/listener-access.js';
import type { Accept, LocalBridge } from '../../mqtt/connection/transport.js';
import type { Shard } from '../../mqtt/shard.js';
import { acceptAll, permitAll } from '../../plugin/plugin.js';
import { Bridge } from '../bridge.js';
import { openLocalStream } from './local-stream.js';
import { RemoteStream } from './remote-stream.js';
import { retainedReader } from './retained-reader.js';

const TICK_MS = 100;
const TICKS_PER_REPORT = 10;

export interface RunnerOptions {
  readonly shard: Shard;
  readonly env: Env;
  /** The name of the cluster, or of a standalone node. It is part of the default client id. */
  readonly origin: string;
  /** Receives the status of all bridges once a second, and at each change of state. */
  report(statuses: readonly BridgeStatus[]): void;
}

/** Runs the bridges that the main thread has assigned to this mqtt thread. */
export class BridgeRunner {
  private readonly options: RunnerOptions;
  private readonly running = new Map<
    string,
    { readonly bridge: Bridge; readonly settings: BridgeSettings }
  >();
  private readonly accept: Accept;
  private timer: NodeJS.Timeout | undefined;
  private ticks = 0;

  constructor(options: RunnerOptions) {
    this.options = options;
    const hooks = { authenticator: acceptAll, authorizer: permitAll };
    this.accept = options.shard.acceptorOf(new ListenerAccess('bridge', hooks));
  }

  /** Replaces the set of bridges. A bridge whose settings are the same as before keeps its connections. */
  assign(bridges: Bridges): void {
    const { running } = this;
    for (const [name, { bridge, settings }] of running) {
      if (isDeepStrictEqual(settings, bridges[name])) continue;
      bridge.disconnect();
      running.delete(name);
    }
    for (const [name, settings] of Object.entries(bridges))
      if (!running.has(name)) running.set(name, { bridge: this.create(name, settings), settings });
    clearInterval(this.timer);
    if (running.size > 0) this.timer = setInterval(this.tick, TICK_MS);
    this.tick();
    this.report();
  }

  private readonly tick = (): void => {
    for (const { bridge } of this.running.values()) bridge.tick();
    if (++this.ticks % TICKS_PER_REPORT === 0) this.report();
  };

  private readonly report = (): void => {
    this.options.report([...this.running.values()].map(({ bridge }) => bridge.status));
  };

  private create(name: string, settings: BridgeSettings): Bridge {
    const { shard, env, origin } = this.options;
    const { tenant } = settings;
    const session = () => shard.sessions.get({ tenant, clientId: BRIDGE_ID_PREFIX + name });
    const local: LocalBridge = { ...settings, forecast: (...message) => bridge.forecast(...message) };
    const bridge = new Bridge({
      name,
      settings,
      defaultClientId: `${origin}.${name}`,
      env,
      openLocal: handler => openLocalStream(this.accept, local, handler),
      openRemote: (url, handler) => new RemoteStream({ name, settings, url }, handler),
      localFilters: () => [...(session()?.subscriptions.filters() ?? [])],
      isBacklogged: () => session()?.inboxConsumer?.nextToSend !== undefined,
      readRetained: retainedReader(shard, tenant),
      onStateChanged: this.report,
    });
    return bridge;
  }
}
