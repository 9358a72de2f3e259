import type { Publication } from '../publish/publication.js';
import type { Subscription } from '../tenant.js';

/** A QoS 1 or 2 message for a transient session: in its queue, or in flight. */
export class Queued {
  readonly publication: Publication;
  readonly subscription: Subscription;
  readonly qos: number;
  readonly retain: number;

  constructor(publication: Publication, subscription: Subscription, qos: number, retain: number) {
    this.publication = publication;
    this.subscription = subscription;
    this.qos = qos;
    this.retain = retain;
  }
}

/** What waits for room in the window of a transient session, in order. */
export class Backlog {
  private readonly queue: Queued[] = [];
  private head = 0;
  /** Memory that the messages hold, roughly. */
  bytes = 0;

  get count(): number {
    return this.queue.length - this.head;
  }

  push(queued: Queued): void {
    this.queue.push(queued);
    this.bytes += queued.publication.costBytes;
  }

  /** Takes the oldest; there is one. */
  shift(): Queued {
    const { queue } = this;
    const queued = queue[this.head++]!;
    this.bytes -= queued.publication.costBytes;
    if (this.head === queue.length) queue.length = this.head = 0;
    else if (this.head > 512 && this.head * 2 > queue.length) {
      queue.splice(0, this.head);
      this.head = 0;
    }
    return queued;
  }
}

/** What a shared group gives to another member. */
export interface Unshared {
  readonly publication: Publication;
  readonly group: string;
}

/** Not yet acknowledged, in order. What may have arrived at QoS 2 goes to nobody else [MQTT-4.8.2-5]. */
export function takeShared(inFlight: Map<number, Queued> | null, backlog: Backlog | null): Unshared[] {
  const taken: Unshared[] = [];
  for (const { publication, subscription, qos } of inFlight?.values() ?? [])
    if (qos < 2) taken.push({ publication, group: subscription.group!.key });
  while (backlog !== null && backlog.count > 0) {
    const { publication, subscription } = backlog.shift();
    if (subscription.group !== null) taken.push({ publication, group: subscription.group.key });
  }
  return taken;
}
