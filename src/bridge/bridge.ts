/**
 * Component `bridge` passes messages between this broker and another one. A `Bridge` is an MQTT client of both.
 *
 * | file | contents |
 * | --- | --- |
 * | bridge.ts | opens the two connections, subscribes, reconnects with back-off, and reports the state |
 * | flow.ts | the messages and acknowledgements of one direction |
 * | topic-map.ts | filters and prefixes |
 * | client.ts, packets.ts, packet-splitter.ts | one MQTT connection, as a client |
 * | io/runner.ts | the bridges of one mqtt thread |
 * | io/local-stream.ts | the connection to the thread's own shard, which needs no socket |
 * | io/batch.ts | joins the packets of a turn into one write |
 * | io/remote-stream.ts, io/secrets.ts | TCP, TLS and WebSocket; the files with passwords and keys |
 *
 * node/bridges.ts chooses the node and the thread that run a bridge, and config/bridges.ts declares its settings.
 *
 * **A bridge stores nothing.** It has a persistent session at each broker, and these are its queues. A message keeps
 * its packet id, and PUBACK, PUBREC, PUBREL and PUBCOMP are passed through, so the two brokers in effect shake hands
 * with each other. When either connection ends, the bridge closes the other one too and forgets its messages, and both
 * brokers resend what is unacknowledged. A reconnect, a restart and a move to another node are therefore one case.
 *
 * Invariants
 * - A message is acknowledged to its source only after its target has acknowledged or refused it, or if it can never be
 *   passed on. Every dropped message is counted.
 * - The local session is opened first and stays open while the other broker is away, so it does not expire.
 * - The local client id is unique in the cluster and its session needs a majority. A node that was replaced, or is cut
 *   off, therefore cannot keep taking the remote session from its successor.
 * - Both subscriptions have No Local. The local one always works, so a message that came in never goes out again.
 * - Memory is bounded. Reading from the other broker pauses while the incoming flow is full. The local connection never
 *   pauses, because it carries the acknowledgements which empty that flow: its Receive Maximum bounds QoS 1 and 2, and
 *   QoS 0 is dropped.
 */
import type { Env } from '../base/env.js';
import { LimitedLog } from '../base/limited-log.js';
import type { BridgeSettings } from '../config/bridges.js';
import {
  BRIDGE_ID_PREFIX,
  type BridgeDrop,
  type BridgeState,
  type BridgeStatus,
  noFlowCounts,
  shownUrl,
} from '../contract/bridges.js';
import { PUBREL, REASON, SESSION_EXPIRY_NEVER } from '../mqtt/codec/packet.js';
import { Client, type Stream, type StreamHandler } from './client.js';
import { Flow, type FlowContext, type Target } from './flow.js';
import { type Connack, type ConnectRequest, type Message, reasonText, SEND_RETAINED } from './packets.js';
import { type Direction, TopicMap } from './topic-map.js';

export interface BridgeOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  /** The client id at the other broker, if the settings name none. */
  readonly defaultClientId: string;
  readonly env: Env;
  openLocal(handler: StreamHandler): Stream;
  openRemote(url: string, handler: StreamHandler): Stream;
  /** Returns the filters of the connected local session. */
  localFilters(): readonly string[];
  onStateChanged(): void;
}

/** The back-off begins anew after a connection that has lasted this long. */
const STABLE_MS = 10_000;
const LOCAL_RETRY_MS = 1_000;
/** A packet that is cut off this far above the limit is still too large when it has lost its whole topic. */
const TOPIC_BYTES_MAX = 65_600;
const PACKET_BYTES_MAX = 268_435_460;
/** mosquitto silently drops the QoS 2 messages of an MQTT 3.1.1 client above this number in flight, by default. */
const QOS2_INFLIGHT_MAX_V4 = 20;
const PROBLEM_LENGTH_MAX = 300;

/** A connection, with the flow of the messages that arrive on it. */
interface End {
  readonly client: Client;
  readonly flow: Flow;
}

export class Bridge {
  private readonly options: BridgeOptions;
  private readonly settings: BridgeSettings;
  private readonly contexts: Readonly<Record<Direction, FlowContext>>;
  private readonly dropLog: LimitedLog;
  private local: End | undefined;
  private remote: End | undefined;
  private isLocalReady = false;
  private localDueMs = 0;
  private remoteDueMs = 0;
  private failures = 0;
  private urlIndex = 0;
  private state: BridgeState = 'starting';
  private sinceMs: number;
  private connectedAtMs = 0;
  private connects = 0;
  private problem: string | undefined;
  private localRefusals: readonly string[] = [];
  private usesBridgeFlag: boolean;
  /** True if the remote session is known to have all subscriptions. */
  private isRemoteSubscribed = false;
  /** The outgoing filters whose retained messages the other broker may lack. */
  private readonly unsynced = new Set<string>();

  constructor(options: BridgeOptions) {
    const { settings, env } = options;
    this.options = options;
    this.settings = settings;
    this.sinceMs = env.clock.wallMs();
    this.dropLog = new LimitedLog(
      (fields, message) => env.log.warn(fields, message),
      1,
      () => env.clock.monotonicMs(),
    );
    this.contexts = { in: this.contextOf('in'), out: this.contextOf('out') };
    // The flag only affects subscriptions, and some brokers refuse it.
    this.usesBridgeFlag = settings.bridgeFlag && this.contexts.in.topics.subscriptions.length > 0;
  }

  get status(): BridgeStatus {
    const { options, settings, state, sinceMs, problem, connects, contexts } = this;
    const counts = { in: contexts.in.counts, out: contexts.out.counts };
    const url = shownUrl(settings.url[this.urlIndex]!);
    return { name: options.name, tenant: settings.tenant, url, state, sinceMs, problem, connects, ...counts };
  }

  /** Opens the connections that are due, and checks the time-outs. Call it ten times a second. */
  tick(): void {
    this.local?.client.tick();
    this.remote?.client.tick();
    if (this.local === undefined && this.nowMs >= this.localDueMs) this.connectLocal();
    if (this.isLocalReady && this.remote === undefined && this.nowMs >= this.remoteDueMs)
      this.connectRemote();
  }

  /** Closes both connections. The next `tick` would open them again. */
  disconnect(): void {
    this.remote?.client.close();
    this.local?.client.close();
    this.local = this.remote = undefined;
    this.isLocalReady = false;
  }

  private get nowMs(): number {
    return this.options.env.clock.monotonicMs();
  }

  // -- the local connection --------------------------------------------------------------------------------------

  private connectLocal(): void {
    const { name, env, openLocal } = this.options;
    const request: ConnectRequest = {
      version: 5,
      isBridge: true,
      clientId: BRIDGE_ID_PREFIX + name,
      cleanStart: false,
      keepAliveSeconds: 0,
      sessionExpirySeconds: SESSION_EXPIRY_NEVER,
      receiveMax: this.settings.inflightMax,
      packetBytesMax: PACKET_BYTES_MAX,
    };
    const handler = {
      onConnected: (connack: Connack) => {
        flow.onSourceConnected(connack);
        this.subscribeLocal(client);
      },
      onMessage: (message: Message) => this.onLocalMessage(flow, message),
      onAck: (type: number, packetId: number, reasonCode: number) => {
        if (type === PUBREL) return flow.onRelease(packetId);
        this.remote?.flow.onAck(type, packetId, reasonCode);
        this.throttleRemote();
      },
      onDrain: () => {
        this.remote?.flow.pump();
        this.throttleRemote();
      },
      onLost: (why: string) => this.onLocalLost(why),
    };
    const client: Client = new Client(openLocal, request, handler, env.clock);
    const flow: Flow = new Flow(this.contexts.out, client);
    this.local = { client, flow };
  }

  /** Makes the session's subscriptions those of the settings. Retained messages wait for the other broker. */
  private subscribeLocal(client: Client): void {
    const { subscriptions } = this.contexts.out.topics;
    const present = this.options.localFilters();
    for (const { filter } of subscriptions) if (!present.includes(filter)) this.unsynced.add(filter);
    const obsolete = present.filter(filter => !subscriptions.some(one => one.filter === filter));
    client.unsubscribe(obsolete, () =>
      client.subscribe(subscriptions, SEND_RETAINED.NEVER, refusals => {
        this.localRefusals = refusals.map(refusal => `at this broker, ${refusal}`);
        this.isLocalReady = true;
        if (this.state === 'starting') this.setState('connecting', undefined);
        this.tick();
      }),
    );
  }

  private onLocalMessage(flow: Flow, message: Message): void {
    const { out } = this.contexts;
    const isOffline = this.remote?.client.connack === undefined;
    if (message.qos > 0 || !(isOffline || flow.isFull)) return flow.onMessage(message);
    out.onDropped(isOffline ? 'offline' : 'congested', message.topic);
    if (message.retain === 1) this.markUnsynced();
  }

  private markUnsynced(): void {
    for (const { filter } of this.contexts.out.topics.subscriptions) this.unsynced.add(filter);
  }

  private onLocalLost(why: string): void {
    if (this.remote !== undefined) this.backOff();
    this.disconnect();
    this.localDueMs = this.nowMs + LOCAL_RETRY_MS;
    this.setState('disconnected', `the local session has no connection: ${why}`);
  }

  // -- the remote connection -------------------------------------------------------------------------------------

  private connectRemote(): void {
    const { env, openRemote, defaultClientId } = this.options;
    const { packetBytesMax } = this.local!.client.connack!;
    const { settings } = this;
    const { cleanStart, keepAliveSeconds, username, password } = settings;
    const request: ConnectRequest = {
      version: settings.version === '5' ? 5 : 4,
      isBridge: settings.version === '5' || this.usesBridgeFlag,
      clientId: settings.clientId ?? defaultClientId,
      cleanStart,
      keepAliveSeconds,
      sessionExpirySeconds: cleanStart ? 0 : settings.sessionExpirySeconds,
      receiveMax: settings.inflightMax,
      packetBytesMax: Math.min(packetBytesMax + TOPIC_BYTES_MAX, PACKET_BYTES_MAX),
      username,
      password,
    };
    const handler = {
      onConnected: (connack: Connack) => {
        flow.onSourceConnected(connack);
        this.subscribeRemote(client, connack);
      },
      onMessage: (message: Message) => {
        flow.onMessage(message);
        this.throttleRemote();
      },
      onAck: (type: number, packetId: number, reasonCode: number) => {
        if (type === PUBREL) flow.onRelease(packetId);
        else this.local!.flow.onAck(type, packetId, reasonCode);
      },
      onDrain: () => this.local!.flow.pump(),
      onLost: (why: string, reasonCode?: number) => this.onRemoteLost(why, reasonCode),
    };
    const url = settings.url[this.urlIndex]!;
    const client: Client = new Client(events => openRemote(url, events), request, handler, env.clock);
    const flow: Flow = new Flow(this.contexts.in, client);
    this.remote = { client, flow };
  }

  /**
   * The incoming flow starts before the remote SUBSCRIBE, because its SUBACK may come behind the whole backlog. Each
   * flow starts only when its target has no request open, so that no packet id is used twice.
   */
  private subscribeRemote(client: Client, connack: Connack): void {
    const { local, remote, contexts, unsynced } = this;
    if (!connack.sessionPresent) {
      this.isRemoteSubscribed = false;
      this.markUnsynced();
    }
    const stale = contexts.out.topics.subscriptions.filter(({ filter }) => unsynced.has(filter));
    local!.client.subscribe(stale, SEND_RETAINED.ALWAYS, () => {
      remote!.flow.start({ ...local!.client.connack!, client: local!.client });
      this.throttleRemote();
      // In MQTT 3.1.1 every SUBSCRIBE brings the retained messages again.
      const wanted = this.isRemoteSubscribed ? [] : contexts.in.topics.subscriptions;
      const retained = local!.client.connack!.sessionPresent ? SEND_RETAINED.IF_NEW : SEND_RETAINED.ALWAYS;
      client.subscribe(wanted, retained, refusals => {
        this.isRemoteSubscribed = refusals.length === 0;
        unsynced.clear();
        this.connects++;
        this.connectedAtMs = this.nowMs;
        local!.flow.start(this.remoteTarget(client, connack));
        this.setState('connected', [...this.localRefusals, ...refusals].join('; ') || undefined);
      });
    });
  }

  private remoteTarget(client: Client, connack: Connack): Target {
    const { inflightMax, packetBytesMax } = this.settings;
    const isCapped =
      client.version === 4 && this.contexts.out.topics.subscriptions.some(({ qos }) => qos === 2);
    return {
      ...connack,
      client,
      receiveMax: Math.min(inflightMax, isCapped ? QOS2_INFLIGHT_MAX_V4 : connack.receiveMax),
      packetBytesMax: Math.min(packetBytesMax, connack.packetBytesMax),
    };
  }

  private throttleRemote(): void {
    this.remote?.client.setPaused(this.remote.flow.isFull);
  }

  private onRemoteLost(why: string, reasonCode: number | undefined): void {
    const { client } = this.remote!;
    const isUnsupported = reasonCode === REASON.unsupportedProtocolVersion;
    const hasSentFlag = client.version === 4 && this.usesBridgeFlag;
    this.remote = undefined;
    if (isUnsupported && hasSentFlag) {
      this.usesBridgeFlag = false;
      const fields = { bridge: this.options.name };
      return this.options.env.log.warn(
        fields,
        'the other broker refuses the bridge flag, so it may echo messages',
      );
    }
    this.backOff();
    const hint = isUnsupported && client.version === 5 ? '; set version: 3.1.1' : '';
    this.setState('disconnected', why + hint);
    if (client.connack === undefined) this.urlIndex = (this.urlIndex + 1) % this.settings.url.length;
    else this.disconnect();
    this.tick();
  }

  /** Doubles the wait with each failure. A random part keeps many bridges from returning at once. */
  private backOff(): void {
    const { reconnectMinMs, reconnectMaxMs } = this.settings;
    if (this.state === 'connected' && this.nowMs - this.connectedAtMs >= STABLE_MS) this.failures = 0;
    const longestMs = Math.min(reconnectMaxMs, reconnectMinMs * 2 ** ++this.failures);
    const share = 0.5 + this.options.env.random.u32() / 2 ** 33;
    this.remoteDueMs = this.nowMs + Math.max(reconnectMinMs, longestMs * share);
  }

  // -- reports ---------------------------------------------------------------------------------------------------

  private setState(state: BridgeState, why: string | undefined): void {
    const { name, env, onStateChanged } = this.options;
    const problem = why?.slice(0, PROBLEM_LENGTH_MAX);
    if (state === this.state && problem === this.problem) return;
    if (state !== this.state) this.sinceMs = env.clock.wallMs();
    this.state = state;
    this.problem = problem;
    const fields = { bridge: name, url: this.status.url, problem };
    if (state !== 'connecting')
      env.log[problem === undefined ? 'info' : 'warn'](fields, `a bridge is ${state}`);
    onStateChanged();
  }

  private contextOf(direction: Direction): FlowContext {
    const counts = noFlowCounts();
    const onDropped = (reason: BridgeDrop, topic: Buffer, reasonCode?: number) => {
      counts.dropped[reason]++;
      if (reason === 'offline') return;
      const fields = () => ({
        bridge: this.options.name,
        direction,
        topic: topic.toString('utf8', 0, PROBLEM_LENGTH_MAX),
        reason: reasonCode === undefined ? reason : reasonText(reasonCode),
      });
      this.dropLog.write(fields, 'a bridge drops a message');
    };
    const topics = new TopicMap(this.settings.topics, direction);
    return { topics, counts, unreleased: new Set(), orphans: new Set(), onDropped };
  }
}
