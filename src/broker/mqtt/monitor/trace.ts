import { type AddressRange, parseRange, rangeContains } from '../../../common/base/address.js';
import { TEXT_LENGTH_MAX, type ThreadEvent, type ThreadTrace } from '../../../common/contract/trace.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { matchesBytes, overlaps, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import type { Connection } from '../connection/connection.js';
import { type PayloadBytes, SparkplugPayloads } from './sparkplug-payloads.js';

/** The client that an event concerns. Either name is undefined until the handshake has established it. */
export interface Client {
  readonly tenant: string | undefined;
  readonly clientId: string | undefined;
}

/** A client that has a session. */
export interface ConnectedClient {
  readonly identity: Identity;
  readonly connection: Connection;
}

/** The client's end of its connection. */
export interface TracedSocket {
  readonly remoteAddress: string;
}

export type EventFields = Omit<ThreadEvent, 'atMs' | 'tenant' | 'clientId' | 'address'>;

const SKIPPED = 'events were skipped, because the trace has reached its rate limit';

/** One trace on one mqtt thread: its conditions, its rate limit, and the events that are not reported yet. */
export class Trace {
  readonly spec: ThreadTrace;
  /** Undefined unless the trace decodes Sparkplug. */
  readonly sparkplug: SparkplugPayloads | undefined;
  private readonly range: AddressRange | undefined;
  private readonly inRange = new WeakMap<TracedSocket, boolean>();
  private events: ThreadEvent[] = [];
  /** The tokens of the rate limit. The bucket holds those of one second. */
  private tokens: number;
  private refilledMs: number;
  /** True from a skipped event until the next refill. The conditions are not even tested meanwhile. */
  private isThrottled = false;
  private hasSkipped = false;
  /** The topics of the messages that were reported in the second that began at `secondMs`. */
  private readonly recentTopics = new Set<string>();
  private secondMs: number;

  constructor(spec: ThreadTrace, nowMs: number) {
    this.spec = spec;
    this.sparkplug = spec.isSparkplug ? new SparkplugPayloads() : undefined;
    this.range = spec.address === undefined ? undefined : parseRange(spec.address);
    this.tokens = spec.eventsPerSecondMax;
    this.refilledMs = this.secondMs = nowMs;
  }

  /** Returns whether the trace selects an event. `topic` is undefined if the event concerns no message. */
  selects(client: Client, socket: TracedSocket | undefined, topic: Buffer | undefined): boolean {
    const filter = this.spec.topic;
    if (!this.selectsClient(client, socket)) return false;
    return filter === undefined || (topic !== undefined && matchesBytes(filter, topic));
  }

  /** Returns whether the trace selects an event about a subscription, whose filter may be invalid. */
  selectsFilter(client: Client, socket: TracedSocket, filter: string): boolean {
    const { topic } = this.spec;
    if (!this.selectsClient(client, socket)) return false;
    if (topic === undefined) return true;
    const parsed = parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
    return parsed.kind !== 'invalid' && overlaps(topic, parsed.filter);
  }

  private selectsClient({ tenant, clientId }: Client, socket: TracedSocket | undefined): boolean {
    const { spec } = this;
    if (this.isThrottled || (spec.clientId !== undefined && spec.clientId !== clientId)) return false;
    const isVisible = tenant === undefined ? spec.seesAllTenants : (spec.tenant ?? tenant) === tenant;
    return isVisible && (this.range === undefined || (socket !== undefined && this.isInRange(socket)));
  }

  private isInRange(socket: TracedSocket): boolean {
    let isIn = this.inRange.get(socket);
    if (isIn === undefined) {
      isIn = rangeContains(this.range!, socket.remoteAddress);
      this.inRange.set(socket, isIn);
    }
    return isIn;
  }

  /** Takes the token for one event. Returns false if the event has to be skipped. */
  take(): boolean {
    if (this.tokens < 1) {
      this.isThrottled = this.hasSkipped = true;
      return false;
    }
    this.tokens--;
    return true;
  }

  /**
   * Takes the token for a message that enters the broker. A trace of only such messages keeps half of its tokens for
   * topics that it has not reported in this second, so that a busy topic does not hide the quiet ones.
   */
  takeFor(topic: string): boolean {
    const { spec, recentTopics } = this;
    if (spec.packets === 'all') return this.take();
    if (this.tokens < spec.eventsPerSecondMax / 2 && recentTopics.has(topic)) {
      this.hasSkipped = true;
      return false;
    }
    if (!this.take()) return false;
    recentTopics.add(topic);
    return true;
  }

  add(
    atMs: number,
    { tenant, clientId }: Client,
    socket: TracedSocket | undefined,
    fields: EventFields,
  ): void {
    this.events.push({
      atMs: Math.floor(atMs),
      tenant,
      clientId: clientId?.slice(0, TEXT_LENGTH_MAX),
      address: socket?.remoteAddress,
      ...fields,
      topic: fields.topic?.slice(0, TEXT_LENGTH_MAX),
      detail: fields.detail.slice(0, TEXT_LENGTH_MAX),
    });
  }

  /** Reports a message that enters the broker, if it is a birth that the trace's decoder may need. */
  addBirth(atMs: number, tenant: string, topic: string, message: PayloadBytes): void {
    if ((this.spec.tenant ?? tenant) !== tenant) return;
    const fields = this.sparkplug!.birthOf(topic, message, atMs);
    if (fields !== undefined) this.events.push({ atMs, kind: 'notice', tenant, detail: '', ...fields });
  }

  /** Refills the tokens, and returns the events since the last call. Skipped events get one notice a second. */
  drain(nowMs: number, clusterMs: number): readonly ThreadEvent[] {
    const { events } = this;
    const rate = this.spec.eventsPerSecondMax;
    this.events = [];
    this.tokens = Math.min(rate, this.tokens + ((nowMs - this.refilledMs) / 1_000) * rate);
    this.sparkplug?.refill(nowMs - this.refilledMs);
    this.refilledMs = nowMs;
    this.isThrottled = false;
    if (nowMs - this.secondMs < 1_000) return events;
    if (this.hasSkipped) events.push({ atMs: Math.floor(clusterMs), kind: 'notice', detail: SKIPPED });
    this.hasSkipped = false;
    this.recentTopics.clear();
    this.secondMs = nowMs;
    return events;
  }
}
