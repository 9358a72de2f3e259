/**
 * Brings the retained messages of two brokers into agreement after an outage.
 *
 * The queues miss changes: those at QoS 0, those that a full queue drops, and those of a time in which no node ran the
 * bridge. The other broker repeats its retained messages at each SUBSCRIBE (replay.ts). This broker's are read from its
 * store, and the record (sync-record.ts) and the crossings (crossings.ts) say which of them have changed.
 *
 * - A connection begins with a *comparison*, which finds the two-way topics that have changed here, so that the replay
 *   does not overwrite them. Incoming retained messages on two-way topics wait for it.
 * - A *pass* then sends the changed values. It waits for the outgoing queue, whose messages are older, and on two-way
 *   topics also for the replay. If the other broker may lack older values too, the pass sends all that have not crossed
 *   during this connection.
 * - A topic is *doubtful* if its messages may have lost their order, or one was dropped. A later pass reads it again.
 * - The record advances only while no pass is due.
 */
import { NO_BYTES } from '../../common/base/bytes.js';
import type { ClusterClock } from '../../common/base/env.js';
import { remainingSeconds } from '../../common/contract/message.js';
import { matches, overlaps } from '../../common/topic/topic.js';
import { hashOfPayload, type Message, ownMessage } from '../connector/packets.js';
import { type Crossing, Crossings } from './crossings.js';
import type { Flow, RetainedWatcher, Verdict } from './flow.js';
import { Replay } from './replay.js';
import { type ReadRetained, RetainedScan, type StoredMessage } from './retained-scan.js';
import { SyncRecord } from './sync-record.js';
import { type Mapping, OWN_TOPIC, type TopicMap } from './topic-map.js';

export interface SyncOptions {
  readonly clock: ClusterClock;
  readonly outgoing: TopicMap;
  /** The filters of the local topics to which incoming messages go. */
  readonly incomingFilters: readonly string[];
  /** The hash of the settings that select and map outgoing topics. */
  readonly topicsHash: number;
  readonly recordTopic: string;
  readonly read: ReadRetained;
  /** Publishes a message at this broker. Returns false if that is not possible. */
  publish(message: Message): boolean;
  /** Returns whether messages wait in the outgoing queue behind those in flight. */
  isBacklogged(): boolean;
}

export interface SyncConnection {
  readonly out: Flow;
  readonly in: Flow;
  readonly address: number;
  readonly sessionPresent: boolean;
  /** Subscribes at the other broker again. */
  subscribe(): void;
}

type OnStored = (message: StoredMessage, mapping: Mapping) => void;

/** A live message and the store's copy of it are at most this far apart in time. */
const SETTLE_MS = 500;
/** The record lags by this time, for messages that are still on their way to the bridge. */
const IN_TRANSIT_MS = 100;
/** A running bridge also examines the values of this time before the record's, because it knows which it has sent. */
const RECHECK_MS = 5_000;
/** A queue that has had a backlog for this long may have overflowed. */
const BACKLOG_MS = 2_000;
const REPEAT_INTERVAL_MS = 10_000;
/** A late record only causes repetitions on a one-way topic, but can cost a two-way topic its newer value. */
const SAVE_INTERVAL_MS = { oneWay: 1_000, twoWay: 200 };
/** A pass reads its next page when fewer bytes wait in the flow. */
const WAITING_BYTES_MAX = 128 * 1024;
/** Above this number of doubtful topics, a pass reads all topics. */
const DOUBTFUL_MAX = 1_000;
const NEVER = Number.NEGATIVE_INFINITY;
const DELETION = hashOfPayload({ payload: NO_BYTES });

export class RetainedSync {
  readonly out: RetainedWatcher;
  readonly in: RetainedWatcher;
  /** The replay of the current connection, or of the next one. */
  replay: Replay;
  private readonly options: SyncOptions;
  private readonly filters: readonly string[];
  private readonly twoWayFilters: readonly string[];
  private readonly crossings = new Crossings();
  private readonly record: SyncRecord;
  private readonly loading: RetainedScan;
  private saved = '';
  private savedAtMs = NEVER;
  /** Values until this cluster time are not examined, even within `RECHECK_MS`. */
  private floorMs = 0;
  /** The cluster time of the last retained message. The record stops advancing once it is past that. */
  private activeAtMs = 0;
  /** The unconfirmed live messages to the other broker, in order, with the cluster time of their arrival. */
  private readonly pending = new Map<Message, number>();
  /** The unconfirmed messages of passes. */
  private readonly offered = new Set<Message>();
  private connection: SyncConnection | undefined;
  private connectionNumber = 0;
  private isCompared = false;
  private scan: RetainedScan | undefined;
  private isWholePassDue = false;
  /** True if a pass has left two-way topics for the end of the replay. */
  private hasDeferred = false;
  private doubtful = new Set<string>();
  /** The topics of the current pass, unless it reads all. */
  private passTopics: ReadonlySet<string> | undefined;
  private passAtMs = NEVER;
  private repeatedAtMs = NEVER;
  private backloggedAtMs = 0;
  private unbackloggedAtMs = 0;
  private caughtUpAtMs = NEVER;

  constructor(options: SyncOptions) {
    const { clock, outgoing, incomingFilters } = options;
    this.options = options;
    this.record = new SyncRecord(clock.clusterMs());
    this.replay = new Replay(clock, false);
    this.filters = outgoing.subscriptions.map(({ filter }) => filter);
    this.twoWayFilters = this.filters.filter(one => incomingFilters.some(other => overlaps(one, other)));
    this.loading = new RetainedScan(options.read, this.filters.length > 0 ? [options.recordTopic] : []);
    this.out = {
      isImpatient: this.hasTwoWayTopics,
      judge: (message, { localTopic }) => this.judgeOutgoing(message, localTopic),
      onSettled: (message, { localTopic }, isConfirmed) => this.onSent(message, localTopic, isConfirmed),
    };
    this.in = {
      isImpatient: this.hasTwoWayTopics,
      judge: (message, mapping) => this.judgeIncoming(message, mapping),
      onSettled: (_, { localTopic }) => {
        const crossing = this.crossings.find(localTopic);
        if (crossing?.liveAtMs === Number.POSITIVE_INFINITY) crossing.liveAtMs = this.nowMs;
      },
    };
  }

  private get nowMs(): number {
    return this.options.clock.monotonicMs();
  }

  private get hasTwoWayTopics(): boolean {
    return this.twoWayFilters.length > 0;
  }

  private get isCaughtUp(): boolean {
    return this.connection !== undefined && this.nowMs - this.backloggedAtMs >= SETTLE_MS;
  }

  // -- the bridge's events ---------------------------------------------------------------------------------------

  onConnected(connection: SyncConnection): void {
    this.connection = connection;
    this.backloggedAtMs = this.unbackloggedAtMs = this.nowMs;
    this.continueScan();
  }

  /** Notes a retained message from the local session, which the bridge passes to its flow or else drops. */
  onLocalMessage(message: Message, isDropped: boolean): void {
    const topic = this.mappingOf(message.topic)?.localTopic;
    if (topic === undefined) return;
    const crossing = this.crossings.of(topic);
    const value = hashOfPayload(message);
    const clusterMs = this.options.clock.clusterMs();
    this.activeAtMs = Math.max(this.activeAtMs, clusterMs);
    crossing.liveAtMs = this.nowMs;
    if (message.qos === 0) crossing.bypassedAtMs = this.nowMs;
    if (crossing.received === value) crossing.received = undefined;
    if (isDropped) this.doubt(topic);
    else this.pending.set(message, clusterMs);
    if (message.payload.length === 0) this.record.noteDeleted(topic, clusterMs);
    if (!this.replay.isOver && this.isTwoWay(topic))
      this.replay.onChanged(topic, crossing.confirmed, value, true);
  }

  /** Notes a retained dead letter that goes out without its flag, because it may be outdated. A pass sends the present value. */
  onResent(letter: Message): void {
    const topic = this.mappingOf(letter.topic)?.localTopic;
    if (topic === undefined) return;
    // The pass keeps only a deletion that is not older than its request.
    if (letter.payload.length === 0) this.record.noteDeleted(topic, this.options.clock.clusterMs() - 1);
    this.sendAgain(topic);
  }

  /** Called when the flows have closed, and before the local connection does, so that the record can be saved. */
  onClosed(): void {
    this.save();
    this.scan?.cancel();
    this.scan = this.connection = undefined;
    this.connectionNumber++;
    this.isCompared = this.hasDeferred = false;
    this.replay = new Replay(this.options.clock, false);
    this.pending.clear();
    this.offered.clear();
  }

  tick(): void {
    const { nowMs, options } = this;
    this.loading.step(messages => this.onLoaded(messages[0]));
    if (options.isBacklogged()) this.backloggedAtMs = nowMs;
    else this.unbackloggedAtMs = nowMs;
    if (this.isCaughtUp) this.caughtUpAtMs = nowMs;
    if (nowMs - this.unbackloggedAtMs >= BACKLOG_MS) this.isWholePassDue = true;
    if (this.isCompared) this.replay.tick();
    this.continueScan();
    if (this.isSettled) this.advanceRecord();
    const { replay, connection } = this;
    if (
      replay.isOver &&
      replay.needsRepeat &&
      this.isSettled &&
      nowMs - this.repeatedAtMs >= REPEAT_INTERVAL_MS
    ) {
      this.repeatedAtMs = nowMs;
      this.replay = new Replay(options.clock, true);
      connection!.subscribe();
    }
    this.saveIfDue();
  }

  // -- the record ------------------------------------------------------------------------------------------------

  private onLoaded(message: StoredMessage | undefined): void {
    const { record } = this;
    if (message !== undefined) record.decode((this.saved = message.payload.toString()));
    this.floorMs = record.syncedAtMs;
    // The flows do not wait for the record, so a topic may have crossed again meanwhile.
    for (const [topic, { value }] of record.crossed) {
      const crossing = this.crossings.of(topic);
      if (crossing.latest === undefined) crossing.confirmed = value;
    }
    this.continueScan();
  }

  /** Updates the state after a connect, which shows whether the other broker has kept its session. */
  private adopt({ address, sessionPresent }: SyncConnection): void {
    const { record } = this;
    const hasMoved = record.address !== address;
    if (hasMoved && record.address !== null && !sessionPresent) record.hasSeparateBrokers = true;
    if (hasMoved && (record.hasSeparateBrokers || !sessionPresent)) {
      // That broker has seen none of the changes here, so its values may be older than any of them.
      record.syncedAtMs = this.floorMs = 0;
      record.crossed.clear();
      this.crossings.forgetBefore(this.connectionNumber);
    }
    if (hasMoved || !sessionPresent || record.topics !== this.options.topicsHash) record.topics = null;
    record.address = address;
    this.save();
  }

  /** True if the other broker has all values, apart from the live messages in `pending`. */
  private get isSettled(): boolean {
    const isDue = this.isWholePassDue || this.hasDeferred || this.doubtful.size > 0;
    const isPassing = this.scan !== undefined || this.offered.size > 0;
    return (
      this.isCompared &&
      (this.replay.isOver || !this.hasTwoWayTopics) &&
      this.isCaughtUp &&
      !isDue &&
      !isPassing
    );
  }

  private advanceRecord(): void {
    const { record, options } = this;
    const [oldestMs = options.clock.clusterMs()] = this.pending.values();
    record.topics = options.topicsHash;
    if (record.syncedAtMs <= this.activeAtMs) record.advance(oldestMs - IN_TRANSIT_MS);
  }

  private saveIfDue(): void {
    if (this.nowMs - this.savedAtMs >= SAVE_INTERVAL_MS[this.hasTwoWayTopics ? 'twoWay' : 'oneWay'])
      this.save();
  }

  private save(): void {
    if (this.filters.length === 0 || !this.loading.isDone) return;
    const payload = this.record.encode();
    if (payload === this.saved || !this.options.publish(ownMessage(this.options.recordTopic, payload, 0)))
      return;
    this.saved = payload;
    this.savedAtMs = this.nowMs;
  }

  // -- the comparison and the passes -----------------------------------------------------------------------------

  private continueScan(): void {
    const { connection } = this;
    if (connection === undefined || !this.loading.isDone) return;
    if (!this.isCompared) this.compare(connection);
    else if (this.isCaughtUp && connection.out.waitingBytes < WAITING_BYTES_MAX) this.pass(connection.out);
  }

  private compare(connection: SyncConnection): void {
    if (this.scan === undefined) {
      this.adopt(connection);
      this.scan = new RetainedScan(this.options.read, this.twoWayFilters);
    }
    const note: OnStored = (message, { localTopic: topic }) => {
      if (this.isTwoWay(topic) && this.isChanged(message, topic))
        this.replay.onChanged(topic, this.crossings.find(topic)?.confirmed, hashOfPayload(message), false);
    };
    if (!this.scan.isDone) return this.readPage(note, () => this.continueScan());
    this.forEachDeletion(undefined, note);
    this.scan = undefined;
    this.isCompared = this.isWholePassDue = true;
    connection.in.pump();
  }

  private pass(out: Flow): void {
    const { nowMs } = this;
    if (this.scan === undefined) {
      const isWhole = this.isWholePassDue || (this.hasDeferred && this.replay.isOver);
      if ((!isWhole && this.doubtful.size === 0) || nowMs - this.passAtMs < SETTLE_MS) return;
      if (isWhole) this.isWholePassDue = this.hasDeferred = false;
      this.passTopics = isWhole ? undefined : this.doubtful;
      this.passAtMs = nowMs;
      this.doubtful = new Set();
      this.scan = new RetainedScan(this.options.read, [...(this.passTopics ?? this.filters)]);
    }
    this.readPage(
      (message, mapping) => this.offer(message, mapping, nowMs, out),
      () => {
        if (!this.scan!.isDone) return this.continueScan();
        this.scan = undefined;
        this.forEachDeletion(this.passTopics, (message, mapping) =>
          this.offer(message, mapping, this.passAtMs, out),
        );
      },
    );
  }

  /** Reads the next page of the scan. A topic that has a value is no longer deleted, unless that happened meanwhile. */
  private readPage(onStored: OnStored, then: () => void): void {
    const { deleted } = this.record;
    const requestedAtMs = this.options.clock.clusterMs();
    this.scan!.step(messages => {
      for (const message of messages) {
        const mapping = this.mappingOf(message.topic);
        if (mapping === undefined) continue;
        if ((deleted.get(mapping.localTopic) ?? 0) < requestedAtMs) deleted.delete(mapping.localTopic);
        onStored(message, mapping);
      }
      then();
    });
  }

  private forEachDeletion(among: ReadonlySet<string> | undefined, onStored: OnStored): void {
    for (const [name, publishedAtMs] of this.record.deleted) {
      const deletion = ownMessage(name, '', 0);
      const mapping = among?.has(name) === false ? undefined : this.mappingOf(deletion.topic);
      if (mapping !== undefined) onStored({ ...deletion, retain: true, publishedAtMs }, mapping);
    }
  }

  /** Puts a stored value into the outgoing flow, if the other broker may lack it. */
  private offer(
    stored: StoredMessage,
    { localTopic: topic, qos: qosMax }: Mapping,
    readAtMs: number,
    out: Flow,
  ): void {
    const crossing = this.crossings.find(topic);
    if (crossing?.connection === this.connectionNumber) {
      const value = hashOfPayload(stored);
      if (value === crossing.latest) return;
      // This broker has not stored the value that came in last, so its own is the older one.
      if (
        crossing.received !== undefined &&
        crossing.latest === crossing.received &&
        stored.publishedAtMs < crossing.receivedAtMs
      )
        return;
      if (value === crossing.received) return this.undoArrival(topic, crossing);
    } else if (this.record.topics !== null && !this.isChanged(stored, topic)) return;
    if (!this.replay.isOver && this.isTwoWay(topic)) {
      this.hasDeferred = true;
      return;
    }
    const clusterMs = this.options.clock.clusterMs();
    // Nobody would complete the handshake of QoS 2 after a restart.
    const qos = Math.min(stored.qos, qosMax, 1);
    // A value as new as this may still be on its way through the queue.
    if (qos > 0 && Math.abs(clusterMs - stored.publishedAtMs) < SETTLE_MS) return this.doubt(topic);
    const expirySeconds = remainingSeconds(stored, clusterMs);
    const message: Message = {
      ...stored,
      qos,
      dup: 0,
      retain: 1,
      packetId: 0,
      expirySeconds,
      receivedAtMs: readAtMs,
      origin: 'store',
    };
    this.activeAtMs = Math.max(this.activeAtMs, clusterMs);
    this.offered.add(message);
    out.onMessage(message);
  }

  /** Repairs a topic whose value here came in while a later one was going out, which the other broker now has. */
  private undoArrival(topic: string, { latest }: Crossing): void {
    if (latest === DELETION) this.options.publish(ownMessage(topic, '', 0));
    else this.replay.needsRepeat = true;
  }

  /** Lets a later pass send the value of a topic, even if it has been sent before. */
  private sendAgain(topic: string): void {
    const crossing = this.crossings.of(topic);
    crossing.forget();
    crossing.connection = this.connectionNumber;
    this.record.noteCrossed(topic, undefined, 0);
    this.doubt(topic);
  }

  private doubt(topic: string): void {
    if (this.doubtful.size < DOUBTFUL_MAX) this.doubtful.add(topic);
    else this.isWholePassDue = true;
  }

  // -- the messages of the flows ---------------------------------------------------------------------------------

  private judgeOutgoing(message: Message, topic: string): Verdict {
    const crossing = this.crossings.of(topic);
    const value = hashOfPayload(message);
    if (message.origin === 'store') {
      const isSent = crossing.connection === this.connectionNumber && crossing.latest === value;
      if (isSent || crossing.liveAtMs > message.receivedAtMs - SETTLE_MS) {
        if (!isSent) this.doubt(topic);
        this.offered.delete(message);
        return 'drop';
      }
    } else if (
      crossing.bypassedAtMs > this.caughtUpAtMs - SETTLE_MS &&
      (message.qos > 0 || crossing.received !== undefined)
    )
      this.doubt(topic);
    crossing.latest = value;
    crossing.connection = this.connectionNumber;
    return 'pass';
  }

  private onSent(message: Message, topic: string, isConfirmed: boolean): void {
    this.pending.delete(message);
    this.offered.delete(message);
    const crossing = this.crossings.find(topic);
    if (crossing === undefined || crossing.latest !== hashOfPayload(message)) return;
    crossing.confirmed = isConfirmed ? crossing.latest : undefined;
    if (this.isTwoWay(topic))
      this.record.noteCrossed(topic, crossing.confirmed, this.options.clock.clusterMs());
  }

  private judgeIncoming(
    message: Message,
    { localTopic: topic, topic: bytes, keepsRetain }: Mapping,
  ): Verdict {
    const isTwoWay = keepsRetain && this.hasTwoWayTopics && this.mappingOf(bytes) !== undefined;
    if (isTwoWay && !this.isCompared) return 'wait';
    const arrival = keepsRetain
      ? this.replay.classify(topic, message.qos, () => hashOfPayload(message))
      : 'new';
    if (!isTwoWay) return 'pass';
    const crossing = this.crossings.of(topic);
    // The other broker may have this value instead of ours.
    if (arrival === 'old' || arrival === 'conflict') this.sendAgain(topic);
    if (arrival !== 'new')
      return arrival === 'echo' || arrival === 'old' || message.qos === 0 ? 'drop' : 'outdated';
    const value = hashOfPayload(message);
    // The comparison does not see a deletion that still waits in the queue.
    if (!this.replay.isOver && value === crossing.confirmed && this.options.isBacklogged()) return 'outdated';
    crossing.confirmed = crossing.latest = crossing.received = value;
    crossing.connection = this.connectionNumber;
    crossing.liveAtMs = Number.POSITIVE_INFINITY;
    crossing.bypassedAtMs = this.nowMs;
    crossing.receivedAtMs = this.options.clock.clusterMs();
    // The store gives the message a later time than this.
    this.activeAtMs = crossing.receivedAtMs + SETTLE_MS;
    this.record.noteCrossed(topic, value, this.activeAtMs);
    this.saveIfDue();
    return 'pass';
  }

  // -- topics ----------------------------------------------------------------------------------------------------

  private mappingOf(topic: Buffer): Mapping | undefined {
    const mapping = this.options.outgoing.map(topic);
    return mapping === null || mapping === OWN_TOPIC ? undefined : mapping;
  }

  private isTwoWay(topic: string): boolean {
    return this.hasTwoWayTopics && this.options.incomingFilters.some(filter => matches(filter, topic));
  }

  private isChanged(message: StoredMessage, topic: string): boolean {
    if (message.publishedAtMs <= Math.max(this.floorMs, this.record.syncedAtMs - RECHECK_MS)) return false;
    const { confirmed, received } = this.crossings.find(topic) ?? {};
    return ![confirmed, received].includes(hashOfPayload(message));
  }
}
