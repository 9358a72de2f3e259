/** The values that have crossed the bridge on one topic, in either direction. They are known by the hashes of their payloads. */
export class Crossing {
  /** The value that both brokers are known to have had last. */
  confirmed: number | undefined;
  /** The last value that was passed on, and the number of the connection that carried it. */
  latest: number | undefined;
  connection = -1;
  /** The last value that came in, unless it has been published here too. */
  received: number | undefined;
  /** The cluster time at which that value came in. */
  receivedAtMs = 0;
  /** The monotonic time of the last live message. It is infinite while an incoming one is unconfirmed. */
  liveAtMs = Number.NEGATIVE_INFINITY;
  /** The monotonic time of the last value that did not pass through the outgoing queue, which may hold older ones. */
  bypassedAtMs = Number.NEGATIVE_INFINITY;

  /** Forgets which messages the other broker has. */
  forget(): void {
    this.confirmed = this.latest = this.received = undefined;
  }
}

const TOPICS_MAX = 100_000;

/** The crossings of the local topics with retained messages. A topic that is missing is judged by its time alone. */
export class Crossings {
  private readonly byTopic = new Map<string, Crossing>();

  find(topic: string): Crossing | undefined {
    return this.byTopic.get(topic);
  }

  of(topic: string): Crossing {
    const { byTopic } = this;
    let crossing = byTopic.get(topic);
    if (crossing !== undefined) return crossing;
    // Removing the older half at once is cheaper than keeping the table in the order of use.
    if (byTopic.size >= TOPICS_MAX)
      for (const old of [...byTopic.keys()].slice(0, TOPICS_MAX / 2)) byTopic.delete(old);
    crossing = new Crossing();
    byTopic.set(topic, crossing);
    return crossing;
  }

  /** Forgets the messages that connections before this one have carried. */
  forgetBefore(connection: number): void {
    for (const crossing of this.byTopic.values()) if (crossing.connection < connection) crossing.forget();
  }
}
