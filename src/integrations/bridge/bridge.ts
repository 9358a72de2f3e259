/**
 * A `Bridge` passes messages between this broker and another one, as an MQTT client of both. The component `connector` has
 * its MQTT client and its reports.
 *
 * | file | contents |
 * | --- | --- |
 * | bridge.ts | opens the two connections, subscribes, reconnects, and reports and publishes the state |
 * | flow.ts | the messages and acknowledgements of one direction |
 * | forecast.ts | the response of `shoalmq explain` for a bridge |
 * | topic-map.ts | filters and prefixes |
 * | stored-qos0.ts | lets messages at QoS 0 wait in the queue |
 * | taps.ts | what the threads of the publishers must know of a bridge |
 * | letters.ts | the dead letters of a bridge, and their return to its queue |
 * | suspects.ts, held-topics.ts, hold-times.ts | find a topic on which a broker fails, hold it back, and give its messages up |
 * | retained-sync.ts, replay.ts, crossings.ts, retained-scan.ts, sync-record.ts | the retained messages after an outage |
 * | io/retained-reader.ts | reads this broker's retained messages |
 * | io/broker-test.ts | tests settings before they are stored |
 * | io/remote-stream.ts | the connection to the other broker: TCP, TLS or WebSocket |
 *
 * ops/bridges/bridge-control.ts chooses the node and the thread that run a bridge, and config/bridges.ts declares its settings.
 *
 * **A bridge stores no messages.** It has a persistent session at each broker, and these are its queues. A message keeps
 * its packet id, and PUBACK, PUBREC, PUBREL and PUBCOMP are passed through, so the two brokers in effect shake hands
 * with each other. When either connection ends, the bridge closes the other one too and forgets its messages, and both
 * brokers resend what is unacknowledged. A reconnect, a restart and a move to another node are therefore one case.
 *
 * Invariants
 * - A message is acknowledged to its source only after its target has acknowledged it, or its dead letter is stored. The
 *   exceptions are counted as drops: see `Flow.drop` and `Flow.onRefused`.
 * - A failing topic is held back while the others pass, until its messages fill the source's window.
 * - Neither flow waits for the other, or for a SUBACK of the other broker.
 * - The local session is opened first and stays open while the other broker is away, so it does not expire.
 * - The local client id is unique in the cluster and its session needs a majority. A node that was replaced, or is cut
 *   off, therefore cannot keep taking the remote session from its successor.
 * - Both subscriptions have No Local. The local one always works, so a message that came in never goes out again.
 * - Memory is bounded. Reading from the other broker pauses while the incoming flow is full. The local connection never
 *   pauses, because it carries the acknowledgements which empty that flow: its Receive Maximum bounds QoS 1 and 2, and
 *   QoS 0 is dropped.
 */

import { PUBREL, REASON, SESSION_EXPIRY_NEVER } from '../../broker/codec/codec.js';
import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { ClusterEnv } from '../../common/base/env.js';
import { hashText } from '../../common/base/hash.js';
import type { Forecast } from '../../common/clients/clients.js';
import {
  BRIDGE_ID_PREFIX,
  type BridgeDrop,
  type BridgeStatus,
  NO_LOCAL_SESSION,
  noFlowCounts,
  type Skipped,
  shownUrl,
} from '../../common/contract/bridges.js';
import type { Message as StoredMessage } from '../../common/contract/message.js';
import { isReserved } from '../../common/topic/topic.js';
import { Backoff } from '../connector/backoff.js';
import {
  Client,
  type ClientHandler,
  type Loss,
  NO_RESPONSE,
  type Stream,
  type StreamHandler,
} from '../connector/client.js';
import type { Direction } from '../connector/connector.js';
import type { IfNoRoom, LetterResult } from '../connector/letter-writer.js';
import {
  type ConnectRequest,
  encodePublish,
  type Message,
  ownMessage,
  PACKET_BYTES_MAX,
} from '../connector/packets.js';
import { PROBLEM_LENGTH_MAX, Reporter } from '../connector/reporter.js';
import { Flow, type FlowContext, type Target } from './flow.js';
import { forecastOf } from './forecast.js';
import { letterOf, withResentDirection } from './letters.js';
import type { ReadRetained } from './retained-scan.js';
import { RetainedSync } from './retained-sync.js';
import { withOriginalQos } from './stored-qos0.js';
import { Suspects } from './suspects.js';
import { recordTopicOf } from './sync-record.js';
import { TopicMap } from './topic-map.js';

export interface BridgeOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  /** The client id at the other broker. */
  readonly clientId: string;
  readonly env: ClusterEnv;
  openLocal(handler: StreamHandler): Stream;
  openRemote(url: string, handler: StreamHandler): Stream;
  /** Returns the filters of the connected local session. */
  localFilters(): readonly string[];
  /** Returns whether messages wait in the local session's queue behind those that the bridge has received. */
  isBacklogged(): boolean;
  readonly readRetained: ReadRetained;
  /** Returns whether the node is still reading the records, which may pause the bridge. */
  isReadingRecords(): boolean;
  /** Calls `done`, possibly at once, with the fate of the dead letter. */
  keepLetter(
    letter: StoredMessage,
    reason: string,
    done: (result: LetterResult) => void,
    ifNoRoom: IfNoRoom,
  ): void;
  /** Abandons the dead letters that are not stored yet, because the brokers will send their messages again. */
  forgetLetters(): void;
  onStateChanged(): void;
}

const LOCAL_RETRY_MS = 1_000;
/** The bridge counts as connected when its subscriptions are answered, or else after this time. */
const SUBACK_MS_MAX = 5_000;
/** A packet that is cut off this far above the limit is still too large when it has lost its whole topic. */
const TOPIC_BYTES_MAX = 65_600;
/** mosquitto silently drops the QoS 2 messages of an MQTT 3.1.1 client above this number in flight, by default. */
const QOS2_INFLIGHT_MAX_V4 = 20;
/** The reason codes with which a broker may refuse the bridge flag, by version of MQTT. */
const FLAG_REFUSALS: Readonly<Record<BridgeSettings['version'], readonly number[]>> = {
  '3.1.1': [REASON.unsupportedProtocolVersion],
  '5': [REASON.malformedPacket, REASON.protocolError, REASON.implementationSpecificError],
};
const WILL_REFUSALS: readonly number[] = [
  REASON.topicNameInvalid,
  REASON.retainNotSupported,
  REASON.qosNotSupported,
];

/** A connection, with the flow of the messages that arrive on it. */
interface End {
  readonly client: Client;
  readonly flow: Flow;
}

export class Bridge {
  private readonly options: BridgeOptions;
  private readonly settings: BridgeSettings;
  private readonly clientId: string;
  /** The topic of the bridge's state, if it publishes that. */
  private readonly stateTopic: string | undefined;
  private readonly contexts: Readonly<Record<Direction, FlowContext>>;
  private readonly retained: RetainedSync;
  private readonly backoff: Backoff;
  private readonly reporter: Reporter;
  private local: End | undefined;
  private remote: End | undefined;
  private isLocalReady = false;
  private localDueMs = 0;
  private subackDueMs = Number.POSITIVE_INFINITY;
  private urlIndex = 0;
  private localRefusals: readonly string[] = [];
  private usesBridgeFlag: boolean;
  /** The state that was last published at this broker. */
  private publishedState: '0' | '1' | undefined;

  constructor(options: BridgeOptions) {
    const { settings, env, name } = options;
    this.options = options;
    this.settings = settings;
    this.clientId = options.clientId;
    if (settings.notifications !== 'off')
      this.stateTopic = settings.notificationTopic ?? `$SYS/broker/connection/${this.clientId}/state`;
    const url = () => shownUrl(settings.url[this.urlIndex]!);
    this.reporter = new Reporter(name, env, url, options.onStateChanged);
    this.backoff = new Backoff(settings, env);
    const incoming = new TopicMap(settings.topics, 'in', this.stateTopic);
    const outgoing = new TopicMap(settings.topics, 'out', this.stateTopic);
    this.retained = new RetainedSync({
      clock: env.clock,
      outgoing,
      incomingFilters: incoming.targetFilters,
      topicsHash: hashText(JSON.stringify(settings.topics.filter(({ direction }) => direction !== 'in')), 0),
      recordTopic: recordTopicOf(name),
      read: options.readRetained,
      publish: message => this.publishLocally(message),
      isBacklogged: options.isBacklogged,
    });
    this.contexts = { in: this.contextOf('in', incoming), out: this.contextOf('out', outgoing) };
    // Some brokers refuse the flag. It affects only subscriptions in MQTT 3.1.1, and only acknowledgements in MQTT 5.
    const isFlagNeeded =
      settings.version === '5'
        ? outgoing.subscriptions.some(({ qos }) => qos > 0)
        : incoming.subscriptions.length > 0;
    this.usesBridgeFlag = settings.bridgeFlag && isFlagNeeded;
  }

  /** True while the local broker should keep further stored messages. */
  get isFull(): boolean {
    return this.local?.flow.holdsEnough === true;
  }

  get status(): BridgeStatus {
    const { reporter, settings, contexts, clientId } = this;
    return {
      ...reporter.status,
      tenant: settings.tenant,
      clientId,
      in: contexts.in.counts,
      out: contexts.out.counts,
      stuck: this.local?.flow.stuck ?? this.remote?.flow.stuck,
    };
  }

  /** Makes a dead letter of the stuck message, or else of the oldest outgoing one. Returns undefined if there is none. */
  skip(): Promise<Skipped> | undefined {
    const flows = [this.local?.flow, this.remote?.flow];
    this.backoff.reset();
    return (flows.find(flow => flow?.stuck !== undefined) ?? flows[0])?.skip();
  }

  /** Says what the bridge would do with an outgoing message that it got now. */
  forecast(topic: string, qos: number, payloadBytes: number): Forecast {
    const flow = this.local?.flow;
    const { storeQos0 } = this.settings;
    const mapping = this.contexts.out.topics.map(Buffer.from(topic));
    const localQos = storeQos0 && !isReserved(topic) ? Math.max(qos, 1) : qos;
    return forecastOf(
      {
        qos: storeQos0 && mapping?.qos === 0 ? 0 : qos,
        payloadBytes,
        mapping,
        drop: flow && this.dropOf(flow, localQos),
      },
      flow,
      this.settings,
      this.status,
    );
  }

  /** Opens the connections that are due, and checks the time-outs. Call it ten times a second. */
  tick(): void {
    this.local?.client.tick();
    if (this.local?.client.isRequestOverdue) this.onLocalLost({ reason: NO_RESPONSE });
    this.remote?.client.tick();
    if (this.remote?.flow.isStarted) this.watchRemote(this.remote);
    this.local?.flow.tick();
    this.remote?.flow.tick();
    this.throttleRemote();
    if (this.isLocalReady) this.retained.tick();
    this.connectIfDue();
  }

  /** Closes both connections. The next `tick` would open them again. */
  close(): void {
    this.remote?.flow.close();
    this.local?.flow.close();
    this.options.forgetLetters();
    this.retained.onClosed();
    this.publishState('0');
    this.remote?.client.close(true);
    this.local?.client.close(false);
    this.local = this.remote = undefined;
    this.isLocalReady = false;
    this.subackDueMs = Number.POSITIVE_INFINITY;
  }

  private get nowMs(): number {
    return this.options.env.clock.monotonicMs();
  }

  private connectIfDue(): void {
    if (this.local === undefined && this.nowMs >= this.localDueMs) this.connectLocal();
    if (this.settings.paused || (this.reporter.connects === 0 && this.options.isReadingRecords())) return;
    if (this.isLocalReady && this.remote === undefined && this.backoff.isDue) this.connectRemote();
  }

  /** Opens a connection. `other` returns the other end, whose flow has this connection as its target. */
  private open(
    openStream: (handler: StreamHandler) => Stream,
    request: ConnectRequest,
    context: FlowContext,
    other: () => End | undefined,
    events: Pick<ClientHandler, 'onLost'> & {
      onConnected(end: End): void;
      onMessage(flow: Flow, message: Message): void;
    },
  ): End {
    const asTarget = (handle: (flow: Flow) => void) => {
      const flow = other()?.flow;
      if (flow?.isStarted) handle(flow);
      this.throttleRemote();
    };
    const handler: ClientHandler = {
      onConnected: connack => {
        end.flow.onSourceConnected(connack);
        events.onConnected(end);
      },
      onMessage: message => events.onMessage(end.flow, message),
      onMalformed: (message, reason) => end.flow.drop('malformed', message, reason),
      onAck: (type, packetId, reasonCode, isExplained) => {
        if (type === PUBREL) end.flow.onRelease(packetId);
        else asTarget(flow => flow.onAck(type, packetId, reasonCode, isExplained));
      },
      onPingresp: () => asTarget(flow => flow.onPingresp()),
      onDrain: () => asTarget(flow => flow.pump()),
      onLost: events.onLost,
    };
    const client = new Client(openStream, request, handler, this.options.env.clock);
    const end: End = { client, flow: new Flow(context, client) };
    return end;
  }

  // -- the local connection --------------------------------------------------------------------------------------

  private connectLocal(): void {
    const request: ConnectRequest = {
      version: 5,
      isBridge: true,
      clientId: BRIDGE_ID_PREFIX + this.options.name,
      cleanStart: false,
      keepAliveSeconds: 0,
      sessionExpirySeconds: SESSION_EXPIRY_NEVER,
      receiveMax: this.settings.inflightMax,
      packetBytesMax: PACKET_BYTES_MAX,
      willTopic: this.stateTopic,
    };
    this.local = this.open(this.options.openLocal, request, this.contexts.out, () => this.remote, {
      onConnected: end => this.subscribeLocal(end),
      onMessage: (flow, message) => this.onLocalMessage(flow, message),
      onLost: loss => this.onLocalLost(loss),
    });
  }

  /** Makes the session's subscriptions those of the settings. */
  private subscribeLocal({ client }: End): void {
    const qosMin = this.settings.storeQos0 ? 1 : 0;
    const subscriptions = this.contexts.out.topics.subscriptions.map(one => ({
      ...one,
      qos: Math.max(one.qos, qosMin),
    }));
    const obsolete = this.options
      .localFilters()
      .filter(filter => !subscriptions.some(one => one.filter === filter));
    let lastId = 0;
    const nextId = () => ++lastId;
    this.publishState('0');
    client.unsubscribe(obsolete, nextId, () =>
      client.subscribe(subscriptions, nextId, refusals => {
        this.localRefusals = refusals.map(refusal => `at this broker, ${refusal}`);
        this.isLocalReady = true;
        if (this.settings.paused) this.reporter.setState('paused', undefined);
        else if (this.reporter.state === 'starting') this.reporter.setState('connecting', undefined);
        if (this.remote === undefined) this.connectIfDue();
        else this.start();
      }),
    );
  }

  private onLocalMessage(flow: Flow, received: Message): void {
    const message = withOriginalQos(
      withResentDirection(received),
      this.contexts.out.topics,
      this.settings.storeQos0,
    );
    if (message.resent !== undefined) {
      if (message.resent === 'out' && message.retain === 1) this.retained.onResent(message);
      return flow.onMessage({ ...message, retain: 0, wasRetained: message.retain === 1 });
    }
    const drop = this.dropOf(flow, message.qos);
    if (message.retain === 1) this.retained.onLocalMessage(message, drop !== undefined);
    if (drop === undefined) flow.onMessage(message);
    else flow.drop(drop, message);
  }

  /** Returns the reason why an outgoing message does not even enter its flow. */
  private dropOf(flow: Flow, qos: number): 'offline' | 'congested' | undefined {
    const mayWait = qos > 0 && (this.settings.queueWhileDisconnected || this.settings.paused);
    if (!flow.isStarted && !mayWait) return 'offline';
    return qos === 0 && flow.isFull ? 'congested' : undefined;
  }

  /** Publishes a message of the bridge's own at this broker, past the incoming flow. Returns whether that was possible. */
  private publishLocally(message: Message): boolean {
    const client = this.local?.client;
    if (!client?.isOpen) return false;
    const { qosMax, retainAvailable, packetBytesMax } = client.connack!;
    const packetId = this.remote?.flow.freeId() ?? 0xffff;
    const fitted = {
      ...message,
      qos: Math.min(message.qos, qosMax),
      retain: Number(retainAvailable),
      packetId,
    };
    const packet = encodePublish(5, fitted, packetBytesMax);
    if (packet !== undefined) client.send(packet);
    return packet !== undefined;
  }

  private onLocalLost(loss: Loss): void {
    const reason = this.explain(loss, this.remote?.flow);
    if (this.remote !== undefined) this.backoff.onFailed();
    this.close();
    this.localDueMs = this.nowMs + LOCAL_RETRY_MS;
    this.reporter.setState('disconnected', `${NO_LOCAL_SESSION}: ${reason}`);
  }

  // -- the remote connection -------------------------------------------------------------------------------------

  private connectRemote(): void {
    const { settings } = this;
    const { cleanStart, keepAliveSeconds, username, password } = settings;
    const request: ConnectRequest = {
      version: settings.version === '5' ? 5 : 4,
      isBridge: this.usesBridgeFlag,
      clientId: this.clientId,
      cleanStart,
      keepAliveSeconds,
      sessionExpirySeconds: cleanStart ? 0 : settings.sessionExpirySeconds,
      receiveMax: settings.inflightMax,
      packetBytesMax: Math.min(
        this.local!.client.connack!.packetBytesMax + TOPIC_BYTES_MAX,
        PACKET_BYTES_MAX,
      ),
      willTopic: settings.notifications === 'both' ? this.stateTopic : undefined,
      username,
      password,
    };
    const openStream = (handler: StreamHandler) =>
      this.options.openRemote(settings.url[this.urlIndex]!, handler);
    this.remote = this.open(openStream, request, this.contexts.in, () => this.local, {
      onConnected: () => this.onRemoteConnected(),
      onMessage: (flow, message) => {
        if (message.qos > 0) this.retained.replay.onInput();
        flow.onMessage(message);
        this.throttleRemote();
      },
      onLost: loss => this.onRemoteLost(loss),
    });
  }

  private onRemoteConnected(): void {
    const { client, flow } = this.local!;
    if (this.settings.queueDropPolicy === 'newest' || flow.waitingBytes === 0) return this.start();
    // The queue may have dropped the messages that the bridge holds, so the bridge fetches them anew.
    this.retained.onClosed();
    client.close(false);
    this.isLocalReady = false;
    this.connectLocal();
  }

  /**
   * Starts both flows. A new session subscribes first, so that it misses no response to an outgoing message. An old one
   * subscribes last, so that the replay already has the outgoing values.
   */
  private start(): void {
    const [local, remote] = [this.local!, this.remote!];
    const { sessionPresent } = remote.client.connack!;
    // A token in the query may change while the broker stays the same.
    const url = this.settings.url[this.urlIndex]!.split('?')[0];
    const address = hashText(`${url} ${this.clientId}`, 0);
    const subscribe = () =>
      remote.client.subscribe(this.contexts.in.topics.subscriptions, local.flow.freeId, refusals => {
        this.retained.replay.onSubscribed();
        this.setConnected(refusals);
      });
    this.retained.onConnected({ out: local.flow, in: remote.flow, address, sessionPresent, subscribe });
    this.subackDueMs = this.nowMs + SUBACK_MS_MAX;
    if (!sessionPresent) subscribe();
    local.flow.start(this.remoteTarget(remote.client));
    remote.flow.start(this.localTarget(local.client));
    if (sessionPresent) subscribe();
  }

  private localTarget(client: Client): Target {
    const connack = client.connack!;
    // The bridge's state needs a place among the unacknowledged messages too.
    const receiveMax = Math.max(1, connack.receiveMax - (this.stateTopic === undefined ? 0 : 1));
    return { ...connack, client, receiveMax };
  }

  private remoteTarget(client: Client): Target {
    const { inflightMax, packetBytesMax } = this.settings;
    const connack = client.connack!;
    const isCapped =
      client.version === 4 && this.contexts.out.topics.subscriptions.some(({ qos }) => qos === 2);
    return {
      ...connack,
      client,
      receiveMax: Math.min(inflightMax, isCapped ? QOS2_INFLIGHT_MAX_V4 : connack.receiveMax),
      packetBytesMax: Math.min(packetBytesMax, connack.packetBytesMax),
    };
  }

  private watchRemote({ client, flow }: End): void {
    if (client.isReceiving || flow.waitingBytes > 0) this.retained.replay.onInput();
    if (this.nowMs >= this.subackDueMs) this.setConnected([]);
    if (!client.isRequestOverdue) return;
    client.repeatRequests();
    this.retained.replay.onSubscribed();
    this.setConnected(['its subscriptions are not answered']);
  }

  private throttleRemote(): void {
    this.remote?.client.setPaused(this.remote.flow.isFull);
  }

  private onRemoteLost(loss: Loss): void {
    const { settings, options } = this;
    const wasAccepted = this.remote!.client.connack !== undefined;
    const reason = this.explain(loss, this.local?.flow);
    if (wasAccepted) this.close();
    else this.remote = undefined;
    if (this.usesBridgeFlag && FLAG_REFUSALS[settings.version].includes(loss.refusal ?? 0)) {
      this.usesBridgeFlag = false;
      const fields = { bridge: options.name, why: reason };
      return options.env.log.warn(
        fields,
        'the other broker may refuse the bridge flag, so the bridge does without it',
      );
    }
    this.backoff.onFailed();
    this.reporter.setState('disconnected', reason + this.remedyFor(loss), loss.remedy);
    if (!wasAccepted) this.urlIndex = (this.urlIndex + 1) % settings.url.length;
    this.connectIfDue();
  }

  /** Tells a flow that its target is lost, and returns the reason in words. */
  private explain(loss: Loss, flow: Flow | undefined): string {
    const suspect = flow?.onTargetLost(loss);
    if (suspect === undefined) return loss.reason;
    // The next trial should come soon, because all other messages wait for it.
    this.backoff.reset();
    return `${loss.reason}, after a message to ${suspect.topic.toString('utf8', 0, PROBLEM_LENGTH_MAX)}`;
  }

  private remedyFor({ refusal = 0 }: Loss): string {
    const { version, notifications } = this.settings;
    if (refusal === REASON.unsupportedProtocolVersion && version === '5') return '; set version: 3.1.1';
    return notifications === 'both' && WILL_REFUSALS.includes(refusal) ? '; try notifications: local' : '';
  }

  // -- reports ---------------------------------------------------------------------------------------------------

  private setConnected(problems: readonly string[]): void {
    if (this.subackDueMs !== Number.POSITIVE_INFINITY) {
      this.subackDueMs = Number.POSITIVE_INFINITY;
      this.reporter.connects++;
      this.backoff.onConnected();
      this.publishState('1');
      if (this.settings.notifications === 'both')
        this.local!.flow.onMessage(ownMessage(this.stateTopic!, '1', 1));
    }
    this.reporter.setState('connected', [...this.localRefusals, ...problems].join('; ') || undefined);
  }

  private publishState(state: '0' | '1'): void {
    if (this.stateTopic === undefined || state === this.publishedState) return;
    if (this.publishLocally(ownMessage(this.stateTopic, state, 1))) this.publishedState = state;
  }

  private contextOf(direction: Direction, topics: TopicMap): FlowContext {
    const { clock } = this.options.env;
    const counts = noFlowCounts();
    const onDropped = (reason: BridgeDrop, topic: Buffer, detail?: string) => {
      counts.dropped[reason]++;
      this.reporter.logDrop(direction, reason, topic, detail);
    };
    const keep: FlowContext['keep'] = (message, reason, done, ifNoRoom) => {
      const hasLocalTopic = direction === 'out' || message.origin === 'letter';
      const topic = hasLocalTopic ? message.topic : topics.map(message.topic)!.topic;
      const retain = message.wasRetained ? 1 : message.retain;
      const letter = letterOf(this.options.name, direction, { ...message, topic, retain }, clock.clusterMs());
      this.options.keepLetter(letter, reason, done, ifNoRoom);
    };
    const retained = this.retained[direction];
    return {
      direction,
      clock,
      topics,
      counts,
      suspects: new Suspects(clock),
      retained,
      ifBadHasNoRoom: this.settings.whenFull === 'wait' ? 'wait' : 'drop',
      unreleased: new Set(),
      orphans: new Set(),
      onDropped,
      keep,
      turnBack: letter => this.remote!.flow.onMessage(letter),
    };
  }
}
