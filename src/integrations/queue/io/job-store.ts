import { Publication } from '../../../broker/mqtt/message/publication.js';
import { callback } from '../../../broker/mqtt/peers/caller.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { MemoryAccount } from '../../../broker/mqtt/thread/memory-ledger.js';
import type { ByteReader } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import type { Forecast } from '../../../common/clients/clients.js';
import { OP, STATUS, type Status } from '../../../common/contract/contract.js';
import { writeSeqs } from '../../../common/contract/inbox-messages.js';
import { clientIdOfOrigin } from '../../../common/contract/origin.js';
import { limitsOfQueue, QUEUE_ID_PREFIX, type Queue } from '../../../common/contract/queues.js';
import { type Delivery, OwnSession } from '../../connector/io/own-session.js';
import type { RecordId } from '../../connector/sink-record.js';
import { type DeferredJob, type JobMemory, KeyBacklogs } from '../key-backlogs.js';
import type { Job } from '../queue.js';

export interface StoredJob extends Job {
  readonly publication: Publication;
  readonly seq: number;
  /** The id of a dead letter that is sent again. */
  readonly id: RecordId | undefined;
}

/** The part of a `JobQueue` that gets the jobs. */
interface JobTaker {
  readonly memberCount: number;
  readonly isStocked: boolean;
  add(job: StoredJob): void;
}

export interface JobStoreOptions {
  readonly shard: Shard;
  readonly clock: MonotonicClock;
  readonly queue: Queue;
  readonly taker: JobTaker;
  /** Runs a call at the end of the turn. */
  callLater(call: () => void): void;
  forecast(): Forecast;
  onReady(refusal: string | undefined): void;
  /** All jobs must be forgotten, because they will be delivered again. */
  onLost(reason: string): void;
}

/** The oldest jobs are in memory. Members get no later one before some of these are finished or deferred. */
const JOBS_MAX = 10_000;
/** Without members, only enough are in memory to find those that are too old. A queue may always take this much. */
const IDLE_BYTES_MAX = 256 * 1024;
/** The memory for the sequence number of a deferred job, and for its id if it has one. */
const SEQ_BYTES = 16;
const ID_BYTES = 160;
/** Unless a job was alone, finished jobs are reported together for this long, because each report wakes the store. */
const GATHER_MS = 2;

/** Reads the jobs of a queue from its session, and removes them there in the order in which they are finished. */
export class JobStore implements JobMemory {
  /** The jobs in memory, including those whose dead letter is under way. */
  jobs = 0;
  bytes = 0;
  readonly jobsMax = JOBS_MAX;
  private readonly options: JobStoreOptions;
  private readonly session: OwnSession;
  private readonly memory: MemoryAccount;
  private chargedBytes = 0;
  /** Undefined unless the queue is ordered. */
  private backlogs: KeyBacklogs | undefined;
  private readonly deferredIds = new Map<number, RecordId>();
  /** The deferred jobs that are being read. */
  private reading: readonly DeferredJob[] | undefined;
  /** A job is finished by its sequence number, so its packet id is freed at the end of the turn in which it arrives. */
  private packetIds: number[] = [];
  /** The sequence numbers of the finished jobs that the session still has. */
  private finished: number[] = [];
  private isTurnDue = false;
  private gatherTimer: NodeJS.Timeout | undefined;

  constructor(options: JobStoreOptions) {
    const { shard, clock, queue, forecast, onReady, onLost } = options;
    this.options = options;
    this.memory = shard.io.ledger.accounts.jobs;
    this.forget();
    this.session = new OwnSession({
      shard,
      clock,
      clientId: QUEUE_ID_PREFIX + queue.name,
      local: { tenant: queue.tenant, ...limitsOfQueue(queue), forecast },
      filters: [{ filter: queue.filter, qos: 1 }],
      inflightMax: JOBS_MAX,
      isFull: () => options.taker.isStocked || this.isFull,
      onMessage: delivery => this.onMessage(delivery),
      onReady: ([refusal]) => onReady(refusal),
      onLost: reason => {
        this.forget();
        onLost(reason);
      },
    });
  }

  /** The bytes of jobs that may be in memory while the queue has members. Deferred jobs may take as much again. */
  get bytesMax(): number {
    return Math.max(IDLE_BYTES_MAX, this.memory.bytesMaxFor(this.options.queue.tenant, this.chargedBytes));
  }

  private get deferredBytes(): number {
    return (this.backlogs?.size ?? 0) * SEQ_BYTES + this.deferredIds.size * ID_BYTES;
  }

  private recharge(): void {
    const bytes = this.bytes + this.deferredBytes;
    this.memory.charge(this.options.queue.tenant, bytes - this.chargedBytes);
    this.chargedBytes = bytes;
  }

  /** True if the memory has no room for further jobs. */
  get isFull(): boolean {
    const bytesMax = this.options.taker.memberCount === 0 ? IDLE_BYTES_MAX : this.bytesMax;
    return this.jobs >= JOBS_MAX || Math.max(this.bytes, this.deferredBytes) >= bytesMax;
  }

  deferredOf(key: string): number {
    return this.backlogs?.deferredOf(key) ?? 0;
  }

  /** Call it ten times a second. */
  tick(): void {
    this.session.tick();
    this.resume();
  }

  /** Goes on reading at the end of the turn, if the queue wants more jobs by then. */
  resume(): void {
    if (this.isTurnDue) return;
    this.isTurnDue = true;
    this.options.callLater(this.endTurn);
  }

  remove({ publication, seq, key }: StoredJob): void {
    this.jobs--;
    this.bytes -= publication.costBytes;
    this.backlogs?.onRemoved(key);
    this.finished.push(seq);
    this.resume();
  }

  close(): void {
    this.reportFinished();
    this.session.disconnect();
    this.forget();
  }

  private onMessage({ publication, packetId, seq, id, isRedelivery }: Delivery): void {
    // A QoS 0 message arrives live, and then again from the store.
    if (seq === 0) return;
    this.packetIds.push(packetId);
    this.resume();
    const key = this.keyOf(publication);
    if (this.backlogs?.admit(key, seq, publication.costBytes) !== false)
      this.add(publication, seq, id, key, isRedelivery);
    else if (id !== undefined) this.deferredIds.set(seq, id);
  }

  private keyOf({ topicBytes, origin }: Publication): string {
    const { order } = this.options.queue;
    if (order === 'topic') return topicBytes.toString();
    return order === 'publisher' && origin !== null ? clientIdOfOrigin(origin) : '';
  }

  private add(
    publication: Publication,
    seq: number,
    id: StoredJob['id'],
    key: string,
    isRedelivery: boolean,
  ): void {
    const { topicBytes: topic, publishedAtMs, expirySeconds, costBytes } = publication;
    const expiresAtMs = expirySeconds < 0 ? Number.POSITIVE_INFINITY : publishedAtMs + expirySeconds * 1_000;
    this.jobs++;
    this.bytes += costBytes;
    this.options.taker.add({ topic, publishedAtMs, expiresAtMs, key, isRedelivery, publication, seq, id });
  }

  private readonly endTurn = (): void => {
    const { storedQueue } = this.session;
    this.isTurnDue = false;
    this.recharge();
    for (const packetId of this.packetIds.splice(0)) storedQueue?.release(packetId);
    if (this.finished.length === 1 && this.jobs === 0) this.reportFinished();
    else if (this.finished.length > 0) this.gatherTimer ??= setTimeout(this.reportFinished, GATHER_MS);
    if (this.reading === undefined && this.backlogs?.needsRead) this.readDeferred(this.backlogs);
    this.session.resume();
  };

  private readonly reportFinished = (): void => {
    const { storedQueue } = this.session;
    clearTimeout(this.gatherTimer);
    this.gatherTimer = undefined;
    for (const seq of this.finished.splice(0)) storedQueue?.finishSeq(seq);
  };

  /** A read that fails is repeated at the next tick. */
  private readDeferred(backlogs: KeyBacklogs): void {
    const { caller } = this.options.shard;
    const { storedQueue } = this.session;
    if (storedQueue === undefined) return;
    const jobs = backlogs.nextRead();
    if (jobs.length === 0) return;
    this.reading = jobs;
    const onReply = (status: Status, body?: ByteReader) => {
      if (this.reading !== jobs) return;
      this.reading = undefined;
      if (status !== STATUS.OK) return backlogs.onReadFailed(jobs);
      for (const job of jobs)
        this.onRead(backlogs, job, body!.u32() === 0 ? undefined : Publication.read(body!));
      this.resume();
    };
    const call = callback(onReply, () => onReply(STATUS.UNAVAILABLE));
    const seqs = jobs.map(({ seq }) => seq);
    writeSeqs(caller.begin(OP.INBOX_READ, call), storedQueue.attachment, seqs);
    caller.send(storedQueue.store);
  }

  private onRead(backlogs: KeyBacklogs, job: DeferredJob, publication: Publication | undefined): void {
    const { key, seq } = job;
    const id = this.deferredIds.get(seq);
    this.deferredIds.delete(seq);
    backlogs.onRead(job, publication !== undefined);
    // An earlier job of the key has shown whether there are redeliveries.
    if (publication !== undefined) this.add(publication, seq, id, key, false);
  }

  private forget(): void {
    this.jobs = this.bytes = 0;
    this.backlogs = this.options.queue.order === 'none' ? undefined : new KeyBacklogs(this);
    this.deferredIds.clear();
    this.reading = undefined;
    this.packetIds = [];
    this.finished = [];
    this.recharge();
  }
}
