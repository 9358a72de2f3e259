import { isDeepStrictEqual } from 'node:util';
import { Publication } from '../../../broker/mqtt/message/publication.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { OP } from '../../../common/contract/contract.js';
import { HOST_PEER, isRemote } from '../../../common/contract/hosts.js';
import { Message } from '../../../common/contract/message.js';
import {
  type AssignedQueue,
  type MemberReport,
  QUEUE_FRAME,
  type QueueFrame,
  type QueueName,
  type QueueStatus,
  queueKey,
  readQueueFrame,
  writeQueueFrame,
} from '../../../common/contract/queues.js';
import { Members } from '../members.js';
import { TICK_MS } from '../queue.js';
import { type Address, QueueRunner } from './runner.js';

const TICKS_PER_REPORT = 10;
/** The rounds are: outcomes, the choice of the next jobs, their sending with a read of further ones, and the sending of those. */
const LOCAL_ROUNDS = 4;
const DISMISS = { kind: QUEUE_FRAME.DISMISS };

/** The runners and the members of queues on one mqtt thread. */
export class ThreadQueues {
  private readonly shard: Shard;
  private readonly env: ClusterEnv;
  private readonly report: (statuses: readonly QueueStatus[]) => void;
  private readonly members: Members;
  private readonly runners = new Map<string, QueueRunner>();
  private assigned = new Map<string, AssignedQueue>();
  /** The mesh peer of this thread. */
  private readonly self: number;
  /** The calls between the runners and members of this thread. They wait for the end of the turn, so that none is entered twice. */
  private readonly localCalls: (() => void)[] = [];
  private isLocalTurnDue = false;
  private lastKey = { tenant: '', name: '', key: '' };
  private timer: NodeJS.Timeout | undefined;
  private ticks = 0;

  /** `report` receives the status of this thread's runners once a second, and at each change of state. */
  constructor(shard: Shard, env: ClusterEnv, report: ThreadQueues['report']) {
    this.shard = shard;
    this.env = env;
    this.report = report;
    this.self = shard.links.shards[shard.links.shard]!;
    this.members = new Members(shard, env, (queue, member, body) => this.toRunner(queue, member, body));
    shard.sessions.queueMembers = this.members;
    shard.frames.onQueueFrame = (peer, reader) => {
      this.onFrame(peer, readQueueFrame(reader));
      shard.turns.endTurn();
    };
  }

  /** Replaces the list of all queues. A runner whose settings are the same as before continues. */
  assign(queues: readonly AssignedQueue[]): void {
    const { shard, runners } = this;
    shard.turns.beginTurn();
    this.assigned = new Map(queues.map(one => [queueKey(one.queue), one]));
    const own = new Map([...this.assigned].filter(([, one]) => this.peerOf(one) === this.self));
    for (const [key, runner] of runners) {
      if (isDeepStrictEqual(runner.queue, own.get(key)?.queue)) continue;
      runner.close();
      runners.delete(key);
    }
    for (const [key, one] of own) if (!runners.has(key)) runners.set(key, this.create(one));
    this.members.onQueuesChanged();
    clearInterval(this.timer);
    if (queues.length > 0) this.timer = setInterval(this.tick, TICK_MS);
    this.tick();
    this.reportAll();
  }

  private create({ queue }: AssignedQueue): QueueRunner {
    return new QueueRunner({
      shard: this.shard,
      env: this.env,
      queue,
      callLater: call => this.callLater(call),
      send: (address, member, token, job, follows) =>
        this.toMember(address, queue, member, token, job, follows),
      dismiss: ({ peer, relayed }, member) => this.send(peer, { relayed, queue, member, body: DISMISS }),
      onStateChanged: this.reportAll,
    });
  }

  private readonly tick = (): void => {
    this.shard.turns.beginTurn();
    for (const runner of this.runners.values()) runner.tick();
    this.members.tick();
    this.shard.turns.endTurn();
    if (++this.ticks % TICKS_PER_REPORT === 0 && this.runners.size > 0) this.reportAll();
  };

  private readonly reportAll = (): void => {
    this.report(Array.from(this.runners.values(), ({ status }) => status));
  };

  /** Returns the peer through which a queue's runner is reached, or undefined while no node runs it. */
  private peerOf({ host, thread }: AssignedQueue): number | undefined {
    if (host === undefined) return undefined;
    return host === 0 ? this.shard.links.shards[thread] : HOST_PEER + host;
  }

  /** Most frames follow one of the same queue, and a new key would have to be hashed again. */
  private keyOf(queue: QueueName): string {
    const { tenant, name } = queue;
    if (tenant !== this.lastKey.tenant || name !== this.lastKey.name)
      this.lastKey = { tenant, name, key: queueKey(queue) };
    return this.lastKey.key;
  }

  private toMember(
    address: Address,
    queue: QueueName,
    member: number,
    token: number,
    job: Publication,
    follows: number,
  ): void {
    const { peer, relayed } = address;
    if (peer === this.self && relayed === 0)
      return this.callLater(() => this.members.onJob(queue, member, token, job, follows));
    const body = { kind: QUEUE_FRAME.JOB, token, message: job.toMessage(new Message()), follows };
    this.send(peer, { relayed, queue, member, body });
  }

  private toRunner(queue: QueueName, member: number, body: MemberReport): void {
    const assigned = this.assigned.get(this.keyOf(queue));
    const peer = assigned && this.peerOf(assigned);
    if (peer !== undefined) this.send(peer, { relayed: 0, queue, member, body });
  }

  private send(peer: number, frame: QueueFrame): void {
    if (peer === this.self) return this.callLater(() => this.onFrame(peer, frame));
    writeQueueFrame(this.shard.caller.begin(OP.QUEUE, null), frame);
    this.shard.caller.send(peer);
  }

  private callLater(call: () => void): void {
    this.localCalls.push(call);
    if (!this.isLocalTurnDue) this.shard.turns.awaitGathered(this);
    this.isLocalTurnDue = true;
  }

  /** Runs the local calls before the turn's output is written. */
  deliverGathered(): void {
    const { turns } = this.shard;
    turns.readClockOnce();
    for (let round = 0; round < LOCAL_ROUNDS; round++) for (const call of this.localCalls.splice(0)) call();
    this.isLocalTurnDue = this.localCalls.length > 0;
    if (this.isLocalTurnDue) turns.awaitGathered(this);
  }

  private onFrame(peer: number, frame: QueueFrame | undefined): void {
    if (frame === undefined) return;
    const { relayed, queue, member, body } = frame;
    if (body.kind === QUEUE_FRAME.JOB || body.kind === QUEUE_FRAME.DISMISS) {
      if (relayed !== 0) this.send(relayed, { ...frame, relayed: 0 });
      else if (body.kind === QUEUE_FRAME.DISMISS) this.members.onDismissed(queue, member);
      else this.members.onJob(queue, member, body.token, Publication.of(body.message), body.follows ?? 0);
      return;
    }
    const key = this.keyOf(queue);
    const runner = this.runners.get(key);
    if (runner !== undefined) return runner.onReport({ peer, relayed }, member, body);
    const assigned = this.assigned.get(key);
    if (isRemote(peer) && assigned?.host === 0)
      this.send(this.peerOf(assigned)!, { ...frame, relayed: peer });
  }
}
