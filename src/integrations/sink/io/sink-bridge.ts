import { setTimeout as sleep } from 'node:timers/promises';
import { tenantOfBridge } from '../../../broker/config/bridge-tenants.js';
import type { BridgeSettings } from '../../../broker/config/bridges.js';
import type { Tap } from '../../../broker/mqtt/dispatch/taps.js';
import type { Source } from '../../../broker/mqtt/message/source.js';
import { Session } from '../../../broker/mqtt/session/session.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import { ownLimits } from '../../../common/base/queue-limits.js';
import { BRIDGE_ID_PREFIX, type BridgeStatus, type Skipped } from '../../../common/contract/bridges.js';
import { encodeUserProperty } from '../../../common/contract/origin.js';
import { COUNTS_PROPERTY, type MessageCounter } from '../../../common/sparkplug/message-counts.js';
import { isReserved, matchesBytes } from '../../../common/topic/topic.js';
import { NOT_STORED } from '../../connector/connector.js';
import { DeadLetters } from '../../connector/io/dead-letters.js';
import { type Delivery, OwnSession, type OwnSessionOptions } from '../../connector/io/own-session.js';
import { Sink } from '../sink.js';
import type { SavedDates } from '../sink-dates.js';
import type { SinkThread, TargetHandle } from './sink-thread.js';
import { SparkplugInput } from './sparkplug-input.js';
import { type KnownTenants, type SessionState, TenantSessions } from './tenant-sessions.js';

const REASONS_PER_SECOND_MAX = 100;

export interface SinkBridgeOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly shard: Shard;
  readonly env: ClusterEnv;
  readonly thread: SinkThread;
  readonly savedDates: SavedDates;
  readonly tenants: KnownTenants;
  onStateChanged(): void;
}

/** A sink that ends has this long to write the messages that it holds. */
const CLOSE_MS_MAX = 2_000;
const CLOSE_POLL_MS = 10;
const ignore = (): void => undefined;

/** Returns the taps that every mqtt thread needs for a durable sink, on whichever node that runs. */
export function tapsOfDurable(name: string, settings: BridgeSettings, counter: MessageCounter): Tap[] {
  const { topics } = settings;
  const awaited = topics
    .filter(({ qos }) => qos > 0 && settings.whenFull === 'wait')
    .map(({ filter }) => filter);
  const owner = { tenant: tenantOfBridge(settings), clientId: BRIDGE_ID_PREFIX + name };
  const propertyOf: Tap['propertyOf'] = (topic, source) => {
    const counts = counter.count(name, source, topic.name, isLossless(source));
    return counts === undefined ? undefined : encodeUserProperty(COUNTS_PROPERTY, counts);
  };
  return [
    { ...owner, filters: topics.map(({ filter }) => filter) },
    {
      ...owner,
      filters: qos0FiltersOf(settings),
      storesQos0: true,
      propertyOf: settings.sparkplug && propertyOf,
    },
    { ...owner, filters: awaited, waitsWhenFull: awaited.length > 0 },
  ];
}

/** Returns whether a publisher is a client that is no bridge, and of which the broker has refused no message. */
function isLossless(source: Source): boolean {
  return source instanceof Session && !source.isRemoteBridge && source.connection.receivedDropped === 0;
}

/** Returns the filters whose QoS 0 messages are stored. */
function qos0FiltersOf({ topics, storeQos0 }: BridgeSettings): string[] {
  return topics.filter(({ qos }) => storeQos0 && qos > 0).map(({ filter }) => filter);
}

/** Connects a sink to its target, its dead letters, and its sessions or, if it is not durable, its tap. */
export class SinkBridge {
  /** Only a sink that is not durable has one. */
  readonly tap: Tap | undefined;
  private readonly sink: Sink;
  private readonly target: TargetHandle;
  /** The dead letters of each tenant that has had one. */
  private readonly deadLetters = new Map<string, DeadLetters>();
  private readonly session: OwnSession | TenantSessions | undefined;
  /** Only a sink that decodes Sparkplug has one. */
  private readonly sparkplug: SparkplugInput | undefined;
  private readonly qos0Filters: readonly string[];
  private readonly shard: Shard;
  /** Resolves when the sink that this one replaces has passed its messages on. */
  private inherited: Promise<void> | undefined;
  private isClosed = false;

  constructor(options: SinkBridgeOptions) {
    const { name, settings, shard, env, thread, onStateChanged } = options;
    const { tenant, deadLetterTopic = `$dead-letters/${name}` } = settings;
    const clientId = BRIDGE_ID_PREFIX + name;
    this.shard = shard;
    this.target = thread.open(name, settings);
    const reasonLog = settings.allTenants ? reasonLogOf(env) : undefined;
    const lettersOf = (tenant: string) =>
      this.deadLetters.getOrInsertComputed(
        tenant,
        () => new DeadLetters({ shard, tenant, clientId, topic: deadLetterTopic, reasonLog }),
      );
    this.qos0Filters = qos0FiltersOf(settings);
    this.sink = new Sink({
      name,
      settings,
      env,
      savedDates: options.savedDates,
      memory: shard.io.ledger.accounts.sinks,
      write: (write, done) =>
        void this.target.write(write).then(outcome => {
          if (this.isClosed) return;
          done(outcome);
          this.sparkplug?.flush();
          // The waiting tenants come before those whose messages have just been acknowledged.
          if (settings.allTenants) this.session?.resume();
        }),
      deadLetter: (_, reason, done, numbered, ifNoRoom) =>
        lettersOf(numbered.tenant ?? tenant).send(numbered, reason, done, ifNoRoom),
      flushSoon: () => setImmediate(() => this.isClosed || this.sink.flush()),
      onStateChanged,
    });
    const { sink, target } = this;
    if (settings.sparkplug !== undefined)
      this.sparkplug = new SparkplugInput({
        name,
        tenant,
        shard,
        env,
        sink,
        target,
        asksForRebirths: settings.sparkplugRebirth === true && !settings.paused,
        session: () => this.session as OwnSession,
      });
    if (!settings.durable) this.tap = this.tapOf(clientId, settings);
    else if (settings.allTenants) this.session = this.openSessions(options);
    else this.session = this.openSession(options);
  }

  /** Returns the state of one session of a sink for all tenants. */
  stateIn(tenant: string): SessionState {
    return this.session instanceof TenantSessions ? this.session.stateIn(tenant) : 'absent';
  }

  get status(): BridgeStatus {
    return { ...this.sink.status, missingBirths: this.sparkplug?.missingBirths };
  }

  skip(): Promise<Skipped> | undefined {
    return this.sink.skip();
  }

  tick(): void {
    this.session?.tick();
    this.sparkplug?.tick();
    // A sink that looks for a good message makes room without an acknowledgement, and so does another tenant.
    if (this.sink.isSearching || this.session instanceof TenantSessions) this.session?.resume();
    this.sink.flush();
  }

  /**
   * Leaves the session at once, so that a successor can have it, and then writes what the sink still holds in memory. A
   * successor in this thread gets the rest.
   */
  async close(successor?: SinkBridge): Promise<void> {
    this.session?.disconnect();
    this.sparkplug?.close();
    this.sink.forgetStored();
    for (const letters of this.deadLetters.values()) letters.forgetStored();
    successor?.sink.hold();
    const settled = this.settle(successor?.sink);
    if (successor !== undefined) successor.inherited = settled;
    await settled;
    for (const letters of this.deadLetters.values()) letters.close();
    await this.target.close();
  }

  private async settle(successor: Sink | undefined): Promise<void> {
    const { sink } = this;
    await this.inherited;
    sink.stopLingering();
    for (let ms = 0; ms < CLOSE_MS_MAX && !sink.isSettled; ms += CLOSE_POLL_MS) await sleep(CLOSE_POLL_MS);
    this.isClosed = true;
    successor?.inherit(sink);
    this.shard.drops.count('session_gone', sink.close());
  }

  private tapOf(clientId: string, settings: BridgeSettings): Tap {
    const { sink } = this;
    const named = (tenant: string) => (settings.allTenants ? tenant : undefined);
    return {
      tenant: tenantOfBridge(settings),
      clientId,
      filters: settings.topics.map(({ filter }) => filter),
      receive: (publication, tenant) =>
        sink.push({ publication, seq: NOT_STORED, tenant: named(tenant), acknowledge: ignore }),
      offer: (publication, id, tenant) =>
        sink.offer({ publication, seq: NOT_STORED, id, tenant: named(tenant), acknowledge: ignore }),
      forecast: (qos, payloadBytes, tenant) => sink.forecast(qos, payloadBytes, named(tenant)),
    };
  }

  private openSession(options: SinkBridgeOptions): OwnSession {
    const { sink, sparkplug } = this;
    const input = sparkplug ?? sink;
    return new OwnSession({
      ...this.sessionOptions(options),
      isFull: () => input.isFull,
      onMessage: delivery => this.isStoredToo(delivery) || input.push(delivery),
      onReady: refusals => sink.onLocalReady(refusals),
      onLost: reason => {
        sparkplug?.forgetStored();
        this.deadLetters.get(options.settings.tenant)?.forgetStored();
        sink.onLocalLost(reason);
      },
    });
  }

  private openSessions(options: SinkBridgeOptions): TenantSessions {
    const { sink } = this;
    return new TenantSessions({
      tenants: options.tenants,
      sink,
      optionsFor: tenant => ({
        ...this.sessionOptions(options, tenant),
        onMessage: delivery => this.isStoredToo(delivery) || sink.push({ ...delivery, tenant }),
      }),
      onForgotten: tenant => this.deadLetters.get(tenant)?.forgetStored(),
    });
  }

  /** Only a sink for all tenants names a `tenant`. */
  private sessionOptions({ name, settings, shard, env }: SinkBridgeOptions, tenant?: string) {
    const { sink } = this;
    const local: OwnSessionOptions['local'] = {
      tenant: tenant ?? settings.tenant,
      ...ownLimits(settings),
      forecast: (_, qos, payloadBytes) => sink.forecast(qos, payloadBytes, tenant),
    };
    const clientId = BRIDGE_ID_PREFIX + name;
    return {
      shard,
      clock: env.clock,
      clientId,
      local,
      filters: settings.topics,
      inflightMax: sink.inflightMax,
    };
  }

  /** A message without an origin comes from a node that lacks the bridge's taps, and so has not stored it. */
  private isStoredToo({ seq, publication }: Delivery): boolean {
    if (seq !== 0 || publication.origin === null || publication.qos > 0) return false;
    const { topicBytes } = publication;
    return (
      this.qos0Filters.some(filter => matchesBytes(filter, topicBytes)) && !isReserved(topicBytes.toString())
    );
  }
}

function reasonLogOf({ log, clock }: ClusterEnv): LimitedLog {
  return new LimitedLog(
    (fields, message) => log.warn(fields, message),
    REASONS_PER_SECOND_MAX,
    () => clock.monotonicMs(),
  );
}
