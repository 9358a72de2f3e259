import { ByteReader } from '../../base/bytes.js';
import { admissionOf } from '../../base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from '../../contract/bridges.js';
import { STATUS } from '../../contract/contract.js';
import type { FillingQueue } from '../../contract/events.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { onlyKey } from '../../kv/kv.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { growthBytesOf } from '../state/backlog-room.js';
import { type Client, nameOf } from '../state/keys.js';
import { allowanceBytesOf, growsUntilMs } from '../state/queue.js';
import type { Session } from '../state/session.js';
import type { Sessions } from '../state/sessions.js';
import { FillForecast, type FillSample } from './fill-forecast.js';
import type { ProposalLimits } from './proposal-limits.js';
import { READ } from './read-kinds.js';
import { type RoomGrants, roomOf } from './room-grants.js';

export interface BacklogsContext {
  readonly engine: KvReader;
  readonly reads: RangeReads;
  readonly limits: ProposalLimits;
  readonly grants: RoomGrants;
  /** Receives the queues that will be full first, once a second while there are any. */
  readonly onFillingQueues?: ((queues: readonly FillingQueue[]) => void) | undefined;
  sessions(): Sessions;
  replicaOf(client: Client): Replica | undefined;
  nowMs(): number;
  monotonicMs(): number;
}

/** The store follows this many queues, and prefers the broker's own and the largest. */
const WATCHED_MAX = 1024;
const REPORTED_MAX = 3;

function isOwn({ clientId }: Client): boolean {
  return clientId.startsWith(BRIDGE_ID_PREFIX);
}

/** Tells how far queues are from their bounds: for Explain, for publishers that wait, and for the alarm `backlogs`. */
export class Backlogs {
  private readonly context: BacklogsContext;
  /** The filling queues that have got a message in this second. */
  private readonly noted = new Set<Session>();
  private largestBytes = 0;
  private watched = new Map<string, { readonly client: Client; readonly forecast: FillForecast }>();

  constructor(context: BacklogsContext) {
    this.context = context;
    context.reads.serve(READ.HAS_ROOM, read => this.serveHasRoom(read));
  }

  /** Returns the size of the largest entry that a queue may take beyond its limits, or undefined if it may not grow. */
  growthBytesOf(session: Session): number | undefined {
    const { limits, replicaOf, nowMs } = this.context;
    const replica = nowMs() < growsUntilMs(session, limits.queues) ? replicaOf(session) : undefined;
    return replica && growthBytesOf(session, roomOf(replica).leftBytes);
  }

  /** Answers INBOX_HAS_ROOM from the session's range, local or remote. */
  askHasRoom(request: Uint8Array, reply: (body: Uint8Array) => void): void {
    const { reads, sessions } = this.context;
    const names = new ByteReader(request);
    const span = onlyKey(sessions().keys.client(names.text(), names.text()));
    reads.ask({ kind: READ.HAS_ROOM, span, body: copyOf(request) }, answer =>
      reply(answer?.body ?? Uint8Array.of(STATUS.NO_QUORUM)),
    );
  }

  private serveHasRoom({ body, answer }: ServedRead): void {
    const names = new ByteReader(body);
    const session = this.context.sessions().load(names.text(), names.text(), this.context.engine);
    const isFull = session !== undefined && this.holdsPublishers(session);
    if (isFull) this.note(session);
    answer(Uint8Array.of(isFull ? STATUS.FULL : STATUS.OK));
  }

  private holdsPublishers(session: Session): boolean {
    const { queueLimits, queueMessages, queueBytes } = session;
    return (
      queueLimits?.waitsWhenFull === true &&
      admissionOf(queueLimits, queueMessages, queueBytes, 1) !== 'fits' &&
      (this.growthBytesOf(session) ?? 0) <= 0
    );
  }

  /** Takes note of a queue that is filling. It is called for each of its messages. */
  note(session: Session): void {
    const isLargest = session.queueBytes > this.largestBytes;
    if (isLargest) this.largestBytes = session.queueBytes;
    if (this.noted.size < WATCHED_MAX || isLargest || (session.queueLimits !== undefined && isOwn(session)))
      this.noted.add(session);
  }

  /** Samples the queues. Every replica does that, so that a new leader knows their rates, but only the leader reports. */
  second(): void {
    const { watched: before, context } = this;
    if (before.size + this.noted.size === 0) return;
    const filling: FillingQueue[] = [];
    const sessions = this.takeCandidates();
    this.watched = new Map();
    for (const session of sessions) {
      const { tenant, clientId, queueMessages: messages } = session;
      const replica = context.replicaOf(session);
      // An own session without a connection is a leftover or holds dead letters, and has findings of its own.
      if (replica === undefined || (isOwn(session) && !session.isAttached)) continue;
      const sample = this.sampleOf(session, replica);
      const forecast = before.get(nameOf(tenant, clientId))?.forecast ?? new FillForecast(sample);
      forecast.add(sample);
      const { warning } = forecast;
      const waitsWhenFull = session.queueLimits?.waitsWhenFull === true;
      // The alarm `full-queues` reports a queue that is losing messages.
      const isReported =
        warning !== undefined && (waitsWhenFull || (warning.leftMs > 0 && !forecast.hasDropped));
      if (isReported && replica.isLeader)
        filling.push({ tenant, clientId, messages, waitsWhenFull, ...warning });
      if (isReported || !forecast.isIdle)
        this.watched.set(nameOf(tenant, clientId), { client: { tenant, clientId }, forecast });
    }
    filling.sort((one, other) => one.leftMs - other.leftMs);
    if (filling.length > 0) context.onFillingQueues?.(filling.slice(0, REPORTED_MAX));
  }

  private takeCandidates(): Session[] {
    const { sessions, engine } = this.context;
    const clients = [...this.noted, ...Array.from(this.watched.values(), ({ client }) => client)];
    this.noted.clear();
    this.largestBytes = 0;
    const found = clients.flatMap(({ tenant, clientId }) => sessions().load(tenant, clientId, engine) ?? []);
    return [...new Set(found)]
      .sort((one, other) => Number(isOwn(other)) - Number(isOwn(one)) || other.queueBytes - one.queueBytes)
      .slice(0, WATCHED_MAX);
  }

  private sampleOf(session: Session, replica: Replica): FillSample {
    const { limits, grants, nowMs, monotonicMs } = this.context;
    const { queueMessages, queueBytes, queueLimits = limits.queues } = session;
    return {
      atMs: monotonicMs(),
      messages: queueMessages,
      dropped: session.dropped,
      leftMessages: queueLimits.queueMessagesMax - queueMessages,
      leftBytes: queueLimits.queueBytesMax - queueBytes,
      leftAllowanceBytes: (allowanceBytesOf(session, limits.allowance) ?? 0) - queueBytes,
      leftDiskBytes: this.holdsPublishers(session) ? 0 : growthBytesOf(session, grants.roomFor(replica)),
      leftGrowthMs: growsUntilMs(session, limits.queues) - nowMs(),
    };
  }
}
