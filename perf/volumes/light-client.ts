import { connect, type Socket } from 'node:net';
import { generate, type IConnectPacket, type Packet } from 'mqtt-packet';
import { ByteWriter } from '../../src/common/base/bytes.js';
import { onPackets, PACKET } from '../large/packets.js';

const CONNACK = 2;
const SUBACK = 9;
const FIRST_REFUSAL = 0x80;
const KEEP_ALIVE_SECONDS = 10;

/** A client of MQTT 5 that takes little CPU time. It acknowledges all that it receives. */
export class LightClient {
  /** The payload is the end of `packet`. */
  onMessage: (packet: Buffer) => void = () => undefined;
  onPuback: (isAccepted: boolean) => void = () => undefined;
  private onReply: (error?: Error) => void = () => undefined;
  private readonly socket: Socket;
  private readonly output = new ByteWriter();
  private packetId = 0;

  constructor(port: number) {
    this.socket = connect({ port, host: '127.0.0.1', noDelay: true });
    const pings = setInterval(() => this.send({ cmd: 'pingreq' }), (KEEP_ALIVE_SECONDS * 1000) / 2);
    this.socket.on('error', error => this.onReply(error));
    this.socket.on('close', () => {
      clearInterval(pings);
      this.onReply(new Error('the node has closed the connection'));
    });
    onPackets(this.socket, this.receive.bind(this), () => this.flush());
  }

  connect(clientId: string, options: Pick<IConnectPacket, 'clean' | 'will'> = {}): Promise<this> {
    const properties = { sessionExpiryInterval: options.clean === false ? 86_400 : 0 };
    const keepalive = KEEP_ALIVE_SECONDS;
    return this.request({ cmd: 'connect', protocolVersion: 5, clientId, keepalive, properties, ...options });
  }

  subscribe(topic: string, qos: 0 | 1, wantsRetained = false): Promise<this> {
    const subscriptions = [{ topic, qos, rh: wantsRetained ? 0 : 2 }];
    return this.request({ cmd: 'subscribe', messageId: 1, subscriptions });
  }

  /** Adds a message to the next `flush`. Its topic has less than 256 bytes. */
  publish(topic: Buffer, payload: Buffer, qos: 0 | 1, retain: boolean): void {
    const { output } = this;
    output.u8((PACKET.PUBLISH << 4) | (qos << 1) | Number(retain));
    for (let left = topic.length + payload.length + 3 + 2 * qos; left > 0; left >>= 7)
      output.u8(left > 127 ? left | 128 : left);
    output.u8(0).u8(topic.length).raw(topic);
    if (qos === 1) output.u16((this.packetId++ % 0xffff) + 1);
    output.u8(0).raw(payload);
  }

  flush(): void {
    if (this.output.length > 0) this.socket.write(this.output.copy());
    this.output.reset();
  }

  end(): void {
    this.send({ cmd: 'disconnect' });
    this.socket.end();
  }

  private send(packet: Packet): void {
    this.socket.write(generate(packet, { protocolVersion: 5 }));
  }

  private request(packet: Packet): Promise<this> {
    this.send(packet);
    return new Promise(
      (resolve, reject) => (this.onReply = error => (error ? reject(error) : resolve(this))),
    );
  }

  private receive(type: number, packet: Buffer, bodyAt: number): void {
    if (type === PACKET.PUBACK) this.onPuback((packet[bodyAt + 2] ?? 0) < FIRST_REFUSAL);
    else if (type === PACKET.PUBLISH) {
      const idAt = bodyAt + 2 + packet.readUInt16BE(bodyAt);
      const hasQos = (packet[0]! & 6) !== 0;
      if (hasQos)
        this.output
          .u8(PACKET.PUBACK << 4)
          .u8(2)
          .raw(packet, idAt, idAt + 2);
      this.onMessage(packet);
    } else if (type === CONNACK || type === SUBACK) {
      const code = packet.at(type === CONNACK ? bodyAt + 1 : -1)!;
      this.onReply(code < FIRST_REFUSAL ? undefined : new Error(`the node refuses with reason ${code}`));
    }
  }
}
