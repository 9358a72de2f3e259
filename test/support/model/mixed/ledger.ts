/** The record of a mixed load, and its oracle: which messages a receiver may get, and which ones it must get. */

export type Qos = 0 | 1 | 2;

export interface Message {
  readonly id: number;
  readonly tenant: string;
  readonly topic: string;
  readonly qos: Qos;
  readonly isRetained: boolean;
  /** False for a will or a delayed message, which the broker publishes at a time of its own. */
  readonly isOrdered: boolean;
  readonly payload: Buffer;
  readonly sentAt: number;
  /** The time of the broker's acknowledgement. A QoS 0 message has none. */
  acceptedAt: number;
  isRefused: boolean;
}

/** One subscription from its SUBSCRIBE to its UNSUBACK. A time that has not come is infinite. */
export interface Subscription {
  readonly filter: string;
  readonly qos: Qos;
  readonly requestedAt: number;
  confirmedAt: number;
  /** The time at which the client sent the UNSUBSCRIBE, or a SUBSCRIBE that replaces this one. */
  leftAt: number;
  goneAt: number;
}

/** A message that has to arrive, unless the broker counts it as dropped. */
export interface Debt {
  readonly message: Message;
  /** True if it is delivered at QoS 0, which a full buffer may always drop. */
  readonly isDroppable: boolean;
  readonly isPaid: () => boolean;
  readonly text: string;
}

export const NEVER = Number.POSITIVE_INFINITY;

export function matches(filter: string, topic: string): boolean {
  const [wanted, levels] = [filter.split('/'), topic.split('/')];
  const isOpen = wanted.at(-1) === '#';
  if (isOpen ? levels.length < wanted.length - 1 : levels.length !== wanted.length) return false;
  return wanted.every((level, at) => level === '#' || level === '+' || level === levels[at]);
}

/**
 * Returns the time since which a receiver has been subscribed to a topic without a gap, at `qosMin` or higher. Its
 * packets take effect in order, so a SUBSCRIBE closes the gap of a later UNSUBSCRIBE even before its SUBACK has come.
 */
export function subscribedSince(subscriptions: readonly Subscription[], topic: string, qosMin: Qos): number {
  const matching = subscriptions.filter(({ filter, qos }) => qos >= qosMin && matches(filter, topic));
  let [start, since] = [NEVER, NEVER];
  for (const { requestedAt, confirmedAt, leftAt } of matching.sort(
    (one, other) => other.leftAt - one.leftAt || 0,
  ))
    if (leftAt >= start) [start, since] = [Math.min(start, requestedAt), Math.min(since, confirmedAt)];
  return since;
}

export function describe({ id, tenant, topic, qos, isRetained }: Message): string {
  return `message ${id} (tenant ${tenant}, topic ${topic}, QoS ${qos}${isRetained ? ', retained' : ''})`;
}

export class Ledger {
  readonly messages: Message[] = [];
  /** The violations that clients have seen. */
  readonly faults: string[] = [];
  private debts: Debt[] = [];
  private time = 0;

  /** Returns the next value of a logical clock, which orders all that the clients send and receive. */
  tick(): number {
    return ++this.time;
  }

  /** Adds a message whose payload has its number, and is filled up to `bytes`. */
  add(
    fields: Pick<Message, 'tenant' | 'topic' | 'qos' | 'isRetained' | 'isOrdered'>,
    bytes: number,
  ): Message {
    const id = this.messages.length;
    const payload = Buffer.from(`${id} `.padEnd(bytes, `${fields.tenant}${id}.`));
    const message = { ...fields, id, payload, sentAt: this.tick(), acceptedAt: NEVER, isRefused: false };
    this.messages.push(message);
    return message;
  }

  find(payload: Buffer): Message | undefined {
    return this.messages[Number.parseInt(payload.toString('latin1', 0, 12), 10)];
  }

  owe(debts: readonly Debt[]): void {
    this.debts = this.debts.concat(debts);
  }

  /**
   * Describes the missing messages that `dropped` counted drops cannot explain, or returns undefined. One drop may concern
   * many receivers, so each message counts once. Without `mayOverflow`, only deliveries at QoS 0 may be dropped.
   */
  missing(dropped: number, mayOverflow: boolean): string | undefined {
    this.debts = this.debts.filter(({ isPaid }) => !isPaid());
    const firm = this.debts.filter(({ isDroppable }) => !isDroppable && !mayOverflow);
    const count = new Set(this.debts.map(({ message }) => message)).size;
    if (firm.length === 0 && count <= dropped) return undefined;
    const examples = (firm.length > 0 ? firm : this.debts).slice(0, 3).map(({ text }) => text);
    return `missing: ${count} messages have not arrived, and ${dropped} drops are counted; ${examples.join('; ')}`;
  }
}
