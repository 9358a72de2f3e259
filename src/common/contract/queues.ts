/**
 * The settings and the reports of queues (queue/queue.ts), and the frames between a queue's runner and its members.
 *
 * The body of a QUEUE frame is u8 kind, u53 relayed, tenant, name, u53 member, and then:
 *
 * | kind | from | rest |
 * | --- | --- | --- |
 * | STATUS | member | filter, u16 window, [u16 unacknowledged jobs, u8 1 if it takes several jobs of a key] |
 * | LEFT | member | |
 * | OUTCOME | member | u53 token, u8 OUTCOME, u8 reason code |
 * | JOB | runner | u53 token, Message, [u53 token of the job of the same key that it follows] |
 * | LEAVING | member | u53 token of the last job that has reached it, or 0; LEFT follows |
 * | DISMISS | runner | |
 *
 * No frame has a reply. A thread has a link to only one mqtt thread of another node, which passes a member's frames on to
 * the runner's thread, and the jobs back. Between these two threads, `relayed` is the peer of the member's thread.
 * Otherwise it is 0.
 */

import type { ByteReader, ByteWriter } from '../base/bytes.js';
import type { JobOrder } from '../base/job-orders.js';
import { ownLimits, type QueueLimits, type WhenFull } from '../base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from './bridges.js';
import { Message, readMessage, writeMessage } from './message.js';

/** A queue's session has this prefix and its name as the client id. The name of a bridge contains no slash. */
export const QUEUE_ID_PREFIX = `${BRIDGE_ID_PREFIX}queue/`;

export interface QueueName {
  readonly tenant: string;
  readonly name: string;
}

/** config/queues.ts describes the settings. */
export interface Queue extends QueueName {
  readonly filter: string;
  readonly order: JobOrder;
  /** These three are absent if there is no such limit. */
  readonly messagesMax?: number | undefined;
  readonly bytesMax?: number | undefined;
  readonly ageSecondsMax?: number | undefined;
  readonly whenFull: WhenFull;
  readonly attemptsMax: number;
  readonly ackTimeoutSeconds: number;
  /** Without it, the limit follows each worker's speed. */
  readonly inflightMax?: number | undefined;
  readonly deadLetterTopic: string;
}

export function limitsOfQueue({ messagesMax, bytesMax, whenFull }: Queue): QueueLimits {
  return ownLimits({ queueMessagesMax: messagesMax, queueBytesMax: bytesMax, whenFull });
}

/** A queue with the place of its runner, as the main thread tells its mqtt threads. */
export interface AssignedQueue {
  readonly queue: Queue;
  /** The number of the node that runs the queue (hosts.ts). It is 0 for this node, and undefined if there is none. */
  readonly host: number | undefined;
  /** The index of the mqtt thread that runs the queue if this node does. */
  readonly thread: number;
}

/** Returns a text that identifies a queue among those of all tenants. A name contains no slash. */
export function queueKey({ tenant, name }: QueueName): string {
  return `${tenant}/${name}`;
}

/** The states of a queue, from the best to the worst. */
export const QUEUE_STATES = ['running', 'unavailable', 'starting', 'unassigned'] as const;

/** The events that a runner counts. An attempt has failed if a member may have begun the job and has not acknowledged it. */
export const QUEUE_COUNTS = ['acknowledged', 'failedAttempts', 'deadLettered'] as const;
export type QueueCounts = Record<(typeof QUEUE_COUNTS)[number], number>;

export function noQueueCounts(): QueueCounts {
  return { acknowledged: 0, failedAttempts: 0, deadLettered: 0 };
}

/** Jobs wait because the queue has had no member for minutes, or because its members fail every job. */
export const WORKER_PROBLEMS = ['absent', 'failing'] as const;
export type WorkerProblem = (typeof WORKER_PROBLEMS)[number];

/** The report of a queue's runner. */
export interface QueueStatus extends QueueName {
  readonly state: (typeof QUEUE_STATES)[number];
  readonly problem?: string | undefined;
  readonly members: number;
  readonly workerProblem?: WorkerProblem | undefined;
  /** The jobs that members have been sent and have not acknowledged yet. */
  readonly inflight: number;
  readonly oldest?: OldestJob | undefined;
  readonly blockingKey?: BlockingKey | undefined;
  readonly counts: QueueCounts;
}

/** A key's first job has failed, or the key has so many jobs that the queue cannot find others for its idle members. */
export const BLOCK_CAUSES = ['failed', 'backlog'] as const;

export interface BlockingKey {
  /** A client id or a topic. It is empty for the jobs without a publisher. */
  readonly key: string;
  readonly cause: (typeof BLOCK_CAUSES)[number];
  /** The topic of the key's first job. */
  readonly topic: string;
  /** The unfinished jobs of the key that the queue has seen. */
  readonly jobs: number;
}

export interface OldestJob {
  readonly topic: string;
  readonly publishedAtMs: number;
  /** True if there are members, and none of them subscribes to the topic and is able to get the job. */
  readonly isUnwanted: boolean;
}

export const OUTCOME = {
  ACKNOWLEDGED: 0,
  /** The PUBACK had a reason code of 0x80 or above. */
  REFUSED: 1,
  /** The job was not begun: the connection has no capacity, or has ended in good order. The member wants no more until its next STATUS. */
  BUSY: 2,
  /** The job was not sent, because this member may not read it or cannot take a packet of its size. */
  UNFIT: 3,
} as const;
export type Outcome = (typeof OUTCOME)[keyof typeof OUTCOME];

export const QUEUE_FRAME = { STATUS: 0, LEFT: 1, OUTCOME: 2, JOB: 3, LEAVING: 4, DISMISS: 5 } as const;

export interface MemberStatus {
  readonly kind: typeof QUEUE_FRAME.STATUS;
  readonly filter: string;
  readonly window: number;
  /** An older release sends neither of these. The jobs include those from earlier runners. */
  readonly unacknowledged?: number;
  readonly takesFollowers?: boolean;
}

export type MemberReport =
  | MemberStatus
  | { readonly kind: typeof QUEUE_FRAME.LEAVING; readonly token: number }
  | { readonly kind: typeof QUEUE_FRAME.LEFT }
  | {
      readonly kind: typeof QUEUE_FRAME.OUTCOME;
      readonly token: number;
      readonly outcome: Outcome;
      readonly reasonCode: number;
    };

export interface JobOffer {
  readonly kind: typeof QUEUE_FRAME.JOB;
  readonly token: number;
  readonly message: Message;
  /** The job must not overtake the one with this token. It is 0 or absent if there is none. */
  readonly follows?: number;
}

export interface QueueFrame {
  readonly relayed: number;
  readonly queue: QueueName;
  readonly member: number;
  readonly body: MemberReport | JobOffer | { readonly kind: typeof QUEUE_FRAME.DISMISS };
}

export function writeQueueFrame(writer: ByteWriter, { relayed, queue, member, body }: QueueFrame): void {
  writer.u8(body.kind).u53(relayed).text(queue.tenant).text(queue.name).u53(member);
  if (body.kind === QUEUE_FRAME.STATUS) writeStatus(writer, body);
  else if (body.kind === QUEUE_FRAME.LEAVING) writer.u53(body.token);
  else if (body.kind === QUEUE_FRAME.OUTCOME) writer.u53(body.token).u8(body.outcome).u8(body.reasonCode);
  else if (body.kind === QUEUE_FRAME.JOB) writeJob(writer, body);
}

function writeStatus(writer: ByteWriter, status: MemberStatus): void {
  const { filter, window, unacknowledged, takesFollowers } = status;
  writer.text(filter).u16(window);
  if (unacknowledged !== undefined) writer.u16(unacknowledged).u8(Number(takesFollowers));
}

function writeJob(writer: ByteWriter, { token, message, follows }: JobOffer): void {
  writeMessage(writer.u53(token), message);
  if (follows) writer.u53(follows);
}

/** Returns undefined for a kind of a later release. The arrays of a job's message are views of the reader's bytes. */
export function readQueueFrame(reader: ByteReader): QueueFrame | undefined {
  const kind = reader.u8();
  const relayed = reader.u53();
  const queue = { tenant: reader.text(), name: reader.text() };
  const member = reader.u53();
  const body = readBody(kind, reader);
  return body && { relayed, queue, member, body };
}

function readBody(kind: number, reader: ByteReader): QueueFrame['body'] | undefined {
  switch (kind) {
    case QUEUE_FRAME.STATUS: {
      const [filter, window] = [reader.text(), reader.u16()];
      if (reader.remaining === 0) return { kind, filter, window };
      return { kind, filter, window, unacknowledged: reader.u16(), takesFollowers: reader.u8() === 1 };
    }
    case QUEUE_FRAME.LEAVING:
      return { kind, token: reader.u53() };
    case QUEUE_FRAME.LEFT:
    case QUEUE_FRAME.DISMISS:
      return { kind };
    case QUEUE_FRAME.OUTCOME:
      return { kind, token: reader.u53(), outcome: reader.u8() as Outcome, reasonCode: reader.u8() };
    case QUEUE_FRAME.JOB: {
      const token = reader.u53();
      const message = readMessage(reader, new Message());
      return { kind, token, message, follows: reader.remaining === 0 ? 0 : reader.u53() };
    }
    default:
      return undefined;
  }
}
