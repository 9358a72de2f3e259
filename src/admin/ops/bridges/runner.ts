import { isDeepStrictEqual } from 'node:util';
import { hasTenantSessions, tenantOfBridge } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import type { BridgeSettings, Bridges } from '../../../broker/config/bridges.js';
import type { LocalBridge } from '../../../broker/mqtt/connection/connection-socket.js';
import type { Tap } from '../../../broker/mqtt/dispatch/taps.js';
import { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { ownLimits } from '../../../common/base/queue-limits.js';
import {
  BRIDGE_ID_PREFIX,
  type BridgeStatus,
  type Skipped,
  type TestResult,
} from '../../../common/contract/bridges.js';
import { MessageCounter } from '../../../common/sparkplug/message-counts.js';
import { Bridge } from '../../../integrations/bridge/bridge.js';
import { testBroker } from '../../../integrations/bridge/io/broker-test.js';
import { RemoteStream } from '../../../integrations/bridge/io/remote-stream.js';
import { retainedReader } from '../../../integrations/bridge/io/retained-reader.js';
import { tapsOfBridge } from '../../../integrations/bridge/taps.js';
import { DeadLetters } from '../../../integrations/connector/io/dead-letters.js';
import { openLocalStream } from '../../../integrations/connector/io/local-stream.js';
import { ownAcceptor } from '../../../integrations/connector/io/own-session.js';
import { SinkBridge, tapsOfDurable } from '../../../integrations/sink/io/sink-bridge.js';
import { type SinkPool, SinkThread } from '../../../integrations/sink/io/sink-thread.js';
import type { SavedDates } from '../../../integrations/sink/sink-dates.js';

import type { Collected, TenantList } from './thread.js';

const TICK_MS = 100;
const TICKS_PER_REPORT = 10;

export interface RunnerOptions {
  readonly shard: Shard;
  readonly env: ClusterEnv;
  /** The name of the cluster, or of a standalone node. It is part of the client id of a test. */
  readonly origin: string;
  openSinkPool(): Promise<SinkPool>;
  savedDatesOf(sink: string): SavedDates;
  isReadingRecords(): boolean;
  /** Receives the status of all bridges once a second, and at each change of state. */
  report(statuses: readonly BridgeStatus[]): void;
}

interface Running {
  readonly status: BridgeStatus;
  readonly tap?: Tap | undefined;
  stateIn?: SinkBridge['stateIn'];
  skip(): Promise<Skipped> | undefined;
  tick(): void;
  close(successor?: SinkBridge): void | Promise<void>;
}

/** Runs the bridges that the main thread has assigned to this mqtt thread, and those that every thread runs. */
export class BridgeRunner {
  private readonly options: RunnerOptions;
  private readonly running = new Map<
    string,
    { readonly bridge: Running; readonly settings: BridgeSettings }
  >();
  private readonly closing = new Set<Promise<void>>();
  private readonly sinkThread: SinkThread;
  private readonly counter: MessageCounter;
  private readonly tenants = { names: new Set<string>(), isComplete: false };
  private configured: Bridges = {};
  private timer: NodeJS.Timeout | undefined;
  private ticks = 0;

  constructor(options: RunnerOptions) {
    this.options = options;
    this.sinkThread = new SinkThread(options.openSinkPool, options.env.log);
    this.counter = new MessageCounter(options.env.random);
  }

  /** Replaces the set of bridges. A bridge whose settings are the same as before keeps its connections. */
  assign(assigned: Bridges, configured: Bridges): void {
    const { running } = this;
    const all = Object.entries(configured);
    const wanted = { ...assigned, ...Object.fromEntries(all.filter(([, { durable }]) => !durable)) };
    for (const [name, { settings }] of [...running])
      if (!isDeepStrictEqual(settings, wanted[name])) this.retire(name, wanted[name]);
    for (const [name, settings] of Object.entries(wanted))
      if (!running.has(name)) running.set(name, { bridge: this.create(name, settings), settings });
    if (this.collecting.length === 0) Object.assign(this.tenants, { names: new Set(), isComplete: false });
    for (const [name, before] of Object.entries(this.configured))
      if (!countsSameMessages(before, configured[name])) this.counter.forget(name);
    // A reload changes the configuration in place.
    this.configured = structuredClone(configured);
    this.options.shard.dispatcher.taps.set('bridges', [
      ...all.flatMap(([name, one]) =>
        isSink(one) && one.durable ? tapsOfDurable(name, one, this.counter) : [],
      ),
      ...all.flatMap(([name, one]) => (isSink(one) ? [] : tapsOfBridge(name, one))),
      ...[...running.values()].flatMap(({ bridge }) => bridge.tap ?? []),
    ]);
    clearInterval(this.timer);
    if (running.size > 0) this.timer = setInterval(this.tick, TICK_MS);
    this.tick();
    this.report();
  }

  /** The running sinks that keep a session in each tenant. */
  private get collecting() {
    return [...this.running].filter(([, { settings }]) => hasTenantSessions(settings));
  }

  /** Lets the sinks for all tenants open sessions in these, and returns where they have subscribed so far. */
  collect({ tenants, isComplete }: TenantList): Collected[] {
    const { collecting } = this;
    const { names } = this.tenants;
    if (collecting.length === 0) return [];
    const countBefore = names.size;
    for (const tenant of tenants) if (this.options.shard.tenants.isActive(tenant)) names.add(tenant);
    this.tenants.isComplete ||= isComplete;
    if (names.size > countBefore) for (const [, { bridge }] of collecting) bridge.tick();
    return collecting.map(([sink, { bridge }]) => ({
      sink,
      subscribed: tenants.filter(one => bridge.stateIn!(one) === 'subscribed'),
      opening: tenants.filter(one => bridge.stateIn!(one) === 'opening'),
    }));
  }

  /** Closes a bridge. A sink that only changes its settings passes the messages in its memory on. */
  private retire(name: string, next: BridgeSettings | undefined): void {
    const { running, closing } = this;
    const { bridge, settings } = running.get(name)!;
    const isChanged =
      next !== undefined &&
      tenantOfBridge(next) === tenantOfBridge(settings) &&
      isSink(next) &&
      isSink(settings);
    const successor = isChanged ? this.createSink(name, next) : undefined;
    if (successor === undefined) running.delete(name);
    else running.set(name, { bridge: successor, settings: next! });
    const closed: Promise<void> = Promise.resolve(bridge.close(successor)).finally(() =>
      closing.delete(closed),
    );
    closing.add(closed);
  }

  /** Connects to each URL, without disturbing a running bridge of this name. */
  async test(name: string, settings: BridgeSettings): Promise<TestResult[]> {
    const { env, origin } = this.options;
    if (!isSink(settings))
      return Promise.all(
        settings.url.map(url => testBroker({ name, settings, url }, `${origin}.${name}`, env)),
      );
    const target = this.sinkThread.open(name, settings);
    return Promise.all(settings.url.map(url => target.test(url))).finally(() => target.close());
  }

  skip(name: string): Promise<Skipped> | undefined {
    return this.running.get(name)?.bridge.skip();
  }

  async close(): Promise<void> {
    this.assign({}, {});
    await Promise.all(this.closing);
  }

  private readonly tick = (): void => {
    for (const tenant of this.options.shard.tenants.inactive) this.tenants.names.delete(tenant);
    for (const { bridge } of this.running.values()) bridge.tick();
    if (++this.ticks % TICKS_PER_REPORT === 0) this.report();
  };

  private readonly report = (): void => {
    this.options.report([...this.running.values()].map(({ bridge }) => bridge.status));
  };

  private createSink(name: string, settings: BridgeSettings): SinkBridge {
    const { shard, env } = this.options;
    return new SinkBridge({
      name,
      settings,
      shard,
      env,
      thread: this.sinkThread,
      savedDates: this.options.savedDatesOf(name),
      tenants: this.tenants,
      onStateChanged: this.report,
    });
  }

  private create(name: string, settings: BridgeSettings): Running {
    const { shard, env, isReadingRecords } = this.options;
    if (isSink(settings)) return this.createSink(name, settings);
    const { tenant, deadLetterTopic: topic = `$dead-letters/${name}` } = settings;
    const clientId = BRIDGE_ID_PREFIX + name;
    const session = () => shard.sessions.get({ tenant, clientId });
    const letters = new DeadLetters({ shard, tenant, clientId, topic });
    let lastNumber = 0;
    const local: LocalBridge = {
      ...settings,
      ...ownLimits(settings),
      forecast: (...message) => bridge.forecast(...message),
      isFull: () => bridge.isFull,
    };
    const bridge = new Bridge({
      name,
      settings,
      // The main thread has added the stored id, if the settings named none.
      clientId: settings.clientId!,
      isReadingRecords,
      env,
      openLocal: handler => openLocalStream(ownAcceptor(shard), local, handler),
      openRemote: (url, handler) => new RemoteStream({ name, settings, url }, handler),
      localFilters: () => [...(session()?.subscriptions.filters() ?? [])],
      isBacklogged: () => session()?.storedQueue?.nextToSend !== undefined,
      readRetained: retainedReader(shard, tenant),
      keepLetter: (letter, reason, done, ifNoRoom) =>
        letters.send({ publication: Publication.of(letter), number: ++lastNumber }, reason, done, ifNoRoom),
      forgetLetters: () => letters.forgetStored(),
      onStateChanged: this.report,
    });
    return {
      get status() {
        return bridge.status;
      },
      skip: () => bridge.skip(),
      tick: () => bridge.tick(),
      close() {
        bridge.close();
        letters.close();
      },
    };
  }
}

function countsSameMessages(before: BridgeSettings, after: BridgeSettings | undefined): boolean {
  return (['tenant', 'topics', 'sparkplug'] as const).every(key =>
    isDeepStrictEqual(before[key], after?.[key]),
  );
}

function isSink({ url }: BridgeSettings): boolean {
  return sinkKindOf(url[0]!) !== undefined;
}
