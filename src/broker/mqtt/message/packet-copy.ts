import { BUFFERS } from '../../../common/base/buffer-pool.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import { OutgoingPublish, publishLength, writePublish } from '../../codec/publish-encoder.js';
import type { MessageContent } from './message-content.js';

const OUTGOING = new OutgoingPublish();

/**
 * The packets of a batch or of a single message at QoS 1 or 2, in a buffer of the pool. All queues of a thread that need them
 * share one copy. Each writes its own flags and packet ids into it just before it copies packets to its output.
 */
export class PacketCopy {
  buffer: Buffer;
  readonly end: number;
  readonly count: number;
  readonly passIsV5: boolean;
  /** The attributes with which the messages were published. */
  readonly qos: number;
  readonly retain: boolean;
  readonly publishedAtMs: number;
  readonly expirySeconds: number;
  readonly origin: Buffer | null;
  /** The number of queue entries in the `QueueBudget` that hold this object. */
  queueCount = 0;
  /** Each queue is a user, and so is each message in flight that a shared group may need again. */
  private users = 0;

  /** A message that has no packet gets one. That is of MQTT 5 if `prefersV5` is set, or if it would lose properties. */
  constructor(message: MessageContent, prefersV5: boolean) {
    const { passStart, passEnd, expirySeconds } = message;
    this.count = message.count;
    this.qos = message.qos;
    this.retain = message.retain;
    this.publishedAtMs = message.publishedAtMs;
    this.expirySeconds = expirySeconds;
    this.origin = message.origin;
    if (passEnd > 0) {
      this.passIsV5 = message.passIsV5;
      this.buffer = BUFFERS.take(passEnd - passStart);
      this.end = message.buffer.copy(this.buffer, 0, passStart, passEnd);
      return;
    }
    this.passIsV5 = prefersV5 || expirySeconds >= 0 || message.propertiesStart < message.propertiesEnd;
    describe(message, this.passIsV5);
    this.buffer = BUFFERS.take(publishLength(OUTGOING));
    this.end = writePublish(OUTGOING, this.buffer, 0);
    OUTGOING.topic = OUTGOING.properties = OUTGOING.payload = NO_BYTES;
  }

  get isReleased(): boolean {
    return this.buffer === NO_BYTES;
  }

  hold(): void {
    this.users++;
  }

  release(): void {
    if (--this.users > 0) return;
    BUFFERS.give(this.buffer);
    this.buffer = NO_BYTES;
  }
}

/** Fills `OUTGOING` with a single message as it was published, apart from its RETAIN flag and its packet id. */
function describe(message: MessageContent, isV5: boolean): void {
  OUTGOING.version = isV5 ? 5 : 4;
  OUTGOING.qos = message.qos;
  OUTGOING.topic = message.topicBytes;
  OUTGOING.topicEnd = message.topicBytes.length;
  OUTGOING.properties = message.properties;
  OUTGOING.propertiesStart = message.propertiesStart;
  OUTGOING.propertiesEnd = message.propertiesEnd;
  OUTGOING.expirySeconds = message.expirySeconds;
  OUTGOING.payload = message.buffer;
  OUTGOING.payloadStart = message.payloadStart;
  OUTGOING.payloadEnd = message.payloadEnd;
}
