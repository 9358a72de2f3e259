import type { Throttle } from '../policy/throttle.js';
import { Activity } from './activity.js';

/**
 * The statistics of one connection that operators can see. `Connection` inherits them, so that counting a message touches
 * no further object.
 */
export class ConnectionStats extends Activity {
  sentBytes = 0;
  sentQos0 = 0;
  sentQos1 = 0;
  sentQos2 = 0;
  /** The packets other than PUBLISH. */
  sentControl = 0;
  /** The messages that were dropped instead of sent, apart from `queueDropped`. */
  sentDropped = 0;
  queueDropped = 0;
  receivedBytes = 0;
  receivedPackets = 0;
  receivedQos0 = 0;
  receivedQos1 = 0;
  receivedQos2 = 0;
  receivedDropped = 0;
  /** The part of the traffic that the tenant's usage includes already. */
  meteredMessagesIn = 0;
  meteredBytesIn = 0;
  meteredMessagesOut = 0;
  meteredBytesOut = 0;
  /** The received messages that were denied or invalid, since the traffic was last metered. */
  unmeteredRefusals = 0;
  /** Null unless the client or its tenant has a rate limit. */
  throttle: Throttle | null = null;
  cleanStart = false;
  /** The latest filter that was refused, with its reason code. */
  refusedFilter: { readonly filter: string; readonly reasonCode: number } | null = null;

  countMessagesSent(qos: number, count: number, bytes: number): void {
    this.sentBytes += bytes;
    if (this.throttle !== null) this.throttle.sent(count, bytes);
    if (qos === 0) this.sentQos0 += count;
    else if (qos === 1) this.sentQos1 += count;
    else this.sentQos2 += count;
  }

  countMessagesReceived(qos: number, count: number): void {
    if (qos === 0) this.receivedQos0 += count;
    else if (qos === 1) this.receivedQos1 += count;
    else this.receivedQos2 += count;
  }
}
