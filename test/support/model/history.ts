/** The record of one run of a program, as its clients saw it. All times are ticks of one counter, so they order any two events. */
import type { ClientName } from './program.js';
import type { Copy, Message, Request } from './server.js';

/** A request that changes a session. It took effect between `sentAt` and `answeredAt`. */
export interface Change {
  readonly client: ClientName;
  readonly round: number;
  readonly request: Request;
  readonly sentAt: number;
  /** Infinity if the client did not wait. */
  answeredAt: number;
  /** The value that `answer` in server.ts predicts, if the protocol version has it. */
  answer?: number | undefined;
}

/** A PUBLISH, or a will that is due. It took effect between `sentAt` and the end of its round. */
export interface Sent extends Message {
  /** Unique within the run, or empty for the deletion of a retained message. */
  readonly payload: string;
  readonly round: number;
  readonly sentAt: number;
  /** The time of PUBACK or PUBCOMP, or Infinity. */
  acknowledgedAt: number;
  /** False if the connection ended before it was clear that the server had the message. */
  isCertain: boolean;
  /** True if a QoS 2 exchange was finished on a later connection. */
  isResumed: boolean;
  readonly isWill: boolean;
  /** True for a retained will, and for what a connection retains on the topic of its retained will. */
  isStatus: boolean;
}

/** A message that reached a client's application. A retransmission that the protocol allows is not listed again. */
export interface Received extends Omit<Copy, 'ids'> {
  readonly client: ClientName;
  readonly topic: string;
  readonly payload: string;
  /** Undefined before MQTT 5. */
  readonly ids: readonly number[] | undefined;
  readonly at: number;
}

/** The retained payloads by topic, as a new subscriber found them after a round. */
export interface Reading {
  readonly round: number;
  readonly payloads: ReadonlyMap<string, string>;
}

export class History {
  readonly changes: Change[] = [];
  readonly sent: Sent[] = [];
  readonly received: Received[] = [];
  readonly readings: Reading[] = [];
  /** The rounds that took so long that a node may have stopped waiting for another (docs/guarantees.md). */
  readonly slowRounds = new Set<number>();
  /** True if the run took so long that a member may have been away for longer than its group waits. */
  isLong = false;
  round = 0;
  private now = 0;

  tick(): number {
    return ++this.now;
  }

  addChange(client: ClientName, request: Request): Change {
    const change = { client, round: this.round, request, sentAt: this.tick(), answeredAt: Infinity };
    this.changes.push(change);
    return change;
  }

  addSent(message: Message, payload: string, isWill = false): Sent {
    const times = { round: this.round, sentAt: this.tick(), acknowledgedAt: Infinity };
    const flags = { isCertain: false, isResumed: false, isWill, isStatus: isWill && message.retain };
    const sent = { ...message, payload, ...times, ...flags };
    this.sent.push(sent);
    return sent;
  }

  /** Lists all events in order, one on each line. */
  format(): string {
    const events: [number, string][] = [];
    for (const { client, round, request, sentAt, answeredAt, answer } of this.changes) {
      const { kind, ...fields } = request;
      events.push([sentAt, `${client} -> ${kind} ${JSON.stringify(fields)} in round ${round}`]);
      events.push([answeredAt, `${client} <- ${kind} done ${answer ?? ''}`]);
    }
    for (const sent of this.sent) {
      events.push([sent.sentAt, `${sent.client} -> ${describeSent(sent)}`]);
      events.push([sent.acknowledgedAt, `${sent.client} <- "${sent.payload}" acknowledged`]);
    }
    for (const copy of this.received)
      events.push([copy.at, `${copy.client} <- "${copy.payload}" ${describeCopy(copy)}`]);
    return events
      .filter(([at]) => at < Infinity)
      .sort(([a], [b]) => a - b)
      .map(([, line]) => line)
      .join('\n');
  }
}

export function describeSent({ payload, topic, qos, retain, isWill, isCertain, isResumed }: Sent): string {
  const flags = [retain && 'retain', isWill && 'will', !isCertain && 'uncertain', isResumed && 'resumed'];
  return `"${payload}" (${[topic, `QoS ${qos}`, ...flags].filter(Boolean).join(', ')})`;
}

export function describeCopy({ qos, retain, ids }: Copy | Received): string {
  return `QoS ${qos}${retain ? ' retain' : ''}${ids?.length ? ` ids ${ids.join('+')}` : ''}`;
}
