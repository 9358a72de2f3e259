import { generate, type Packet } from 'mqtt-packet';
import { openWire, type Target, type Transport, type Wire } from '../../e2e/client/wire.js';

const [CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, PINGRESP] = [2, 3, 4, 5, 6, 7, 9, 13];
/** Only this much of a packet is kept. It holds the header and the number of a message. */
const HEAD_BYTES = 96;
const NUMBER_BYTES = 4;
const SLOW_MS = 2;

export interface LoadClientOptions {
  readonly transport?: Transport;
  readonly isPersistent?: boolean;
  readonly isSlow?: boolean;
}

/** Returns a payload that begins with its number, and is filled with the number's lowest byte. */
export function numberedPayload(number: number, bytes: number): Buffer {
  const payload = Buffer.allocUnsafe(bytes).fill(number & 0xff);
  payload.writeUInt32BE(number);
  return payload;
}

/** An MQTT 5 client that keeps no payload, so that one process can run thousands. It checks a byte of every read. */
export class LoadClient {
  readonly received: { readonly number: number; readonly bytes: number }[] = [];
  private readonly id: string;
  private readonly options: LoadClientOptions;
  private readonly fail: (why: string) => void;
  private wire: Wire | undefined;
  /** The receivers of reason codes by packet id. CONNACK and PINGRESP have the id 0. */
  private readonly awaited = new Map<number, (reasonCode: number) => void>();
  private lastId = 0;
  private readonly head = Buffer.alloc(HEAD_BYTES);
  /** The bytes of the current packet that have arrived. `bodyAt` is 0 until its length is known. */
  private seen = 0;
  private bodyAt = 0;
  private bodyBytes = 0;

  constructor(id: string, options: LoadClientOptions, fail: (why: string) => void) {
    this.id = id;
    this.options = options;
    this.fail = why => fail(`${id} ${why}`);
  }

  async connect(target: Target): Promise<this> {
    const { transport = 'tcp', isPersistent = false, isSlow = false } = this.options;
    this.wire = await openWire(target, transport);
    this.wire.onData = bytes => this.onData(bytes);
    this.wire.onClose = reason => this.fail(`was disconnected: ${reason}`);
    const properties = { sessionExpiryInterval: isPersistent ? 600 : 0, receiveMaximum: isSlow ? 1 : 1000 };
    const code = await this.ask(0, {
      cmd: 'connect',
      protocolVersion: 5,
      clientId: this.id,
      clean: !isPersistent,
      properties,
    });
    if (code !== 0) this.fail(`was refused with ${code}`);
    return this;
  }

  async subscribe(topics: string | readonly string[], qos: 0 | 1 | 2): Promise<void> {
    const messageId = ++this.lastId;
    const subscriptions = [topics].flat().map(topic => ({ topic, qos }));
    const code = await this.ask(messageId, { cmd: 'subscribe', messageId, subscriptions });
    if (code !== qos) this.fail(`got the SUBACK ${code}`);
  }

  /** Returns whether the broker has accepted the message for all receivers. */
  async publish(topic: string, payload: Buffer, qos: 0 | 1 | 2, retain = false): Promise<boolean> {
    const packet = {
      cmd: 'publish',
      topic,
      payload,
      qos,
      retain,
      dup: false,
      messageId: ++this.lastId,
    } as const;
    if (qos > 0) return this.ask(packet.messageId, packet).then(code => code < 0x80);
    this.send(packet);
    return true;
  }

  async ping(): Promise<void> {
    await this.ask(0, { cmd: 'pingreq' });
  }

  setReading(isReading: boolean): void {
    if (isReading) this.wire!.resume();
    else this.wire!.pause();
  }

  disconnect(keepsSession = false): Promise<unknown> {
    const wire = this.wire!;
    wire.onData = () => undefined;
    this.send({ cmd: 'disconnect', properties: keepsSession ? {} : { sessionExpiryInterval: 0 } });
    wire.resume();
    return new Promise(resolve => {
      wire.onClose = resolve;
    });
  }

  destroy(): void {
    this.wire?.destroy();
  }

  private send(packet: Packet): void {
    this.wire!.write(generate(packet, { protocolVersion: 5 }));
  }

  private ask(packetId: number, packet: Packet): Promise<number> {
    this.send(packet);
    return new Promise(resolve => this.awaited.set(packetId, resolve));
  }

  private onData(bytes: Buffer): void {
    const answers: number[] = [];
    for (let at = 0; at < bytes.length;) {
      if (this.bodyAt === 0) this.readHeader(bytes[at++]!);
      else {
        const count = Math.min(bytes.length - at, this.bodyAt + this.bodyBytes - this.seen);
        if (this.seen < HEAD_BYTES) bytes.copy(this.head, this.seen, at, at + count);
        this.seen += count;
        at += count;
        if (this.head[0]! >> 4 === PUBLISH && this.seen > HEAD_BYTES && bytes[at - 1] !== this.head.at(-1))
          this.fail('got a damaged payload');
      }
      if (this.seen !== this.bodyAt + this.bodyBytes || this.bodyAt === 0) continue;
      this.onPacket(answers);
      this.seen = this.bodyAt = this.bodyBytes = 0;
    }
    if (answers.length > 0) this.wire!.write(Buffer.from(answers));
  }

  private readHeader(byte: number): void {
    this.head[this.seen++] = byte;
    if (this.seen === 1) return;
    this.bodyBytes |= (byte & 0x7f) << (7 * (this.seen - 2));
    if (byte < 0x80) this.bodyAt = this.seen;
  }

  private onPacket(answers: number[]): void {
    const { head, bodyAt, bodyBytes } = this;
    const type = head[0]! >> 4;
    if (type === PUBLISH) return this.onPublish(answers);
    const packetId = head.readUInt16BE(bodyAt);
    const code = bodyBytes > 2 ? head[bodyAt + (type === SUBACK ? bodyBytes - 1 : 2)]! : 0;
    if (type === CONNACK || type === PINGRESP) this.awaited.get(0)!(head[bodyAt + 1]!);
    else if (type === PUBREL) answers.push(...ack(PUBCOMP, packetId));
    else if (type === PUBREC && code < 0x80) answers.push(...ack(PUBREL, packetId));
    else if (type <= SUBACK) this.awaited.get(packetId)!(code);
    else this.fail(`was disconnected with ${head[bodyAt]}`);
  }

  private onPublish(answers: number[]): void {
    const { head, bodyAt, seen } = this;
    const qos = (head[0]! >> 1) & 3;
    const idAt = bodyAt + 2 + head.readUInt16BE(bodyAt);
    const payloadAt = idAt + (qos > 0 ? 2 : 0) + 1;
    const number = head.readUInt32BE(payloadAt);
    if (head[payloadAt + NUMBER_BYTES] !== (number & 0xff)) this.fail('got a damaged payload');
    this.received.push({ number, bytes: seen - payloadAt });
    if (qos > 0) answers.push(...ack(qos === 1 ? PUBACK : PUBREC, head.readUInt16BE(idAt)));
    if (this.options.isSlow !== true) return;
    this.setReading(false);
    setTimeout(() => this.setReading(true), SLOW_MS);
  }
}

function ack(type: number, packetId: number): number[] {
  return [(type << 4) | (type === PUBREL ? 2 : 0), 2, packetId >> 8, packetId & 0xff];
}
