import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { generate } from 'mqtt-packet';

const CONNECTS_AT_ONCE = 100;
const PUBLISHERS = 18;
/** Each publisher has this many messages unacknowledged. */
const WINDOW = 64;
const PAYLOAD = Buffer.alloc(100, 'x');
const DRAIN_MS = 20_000;
const PACKET = { CONNACK: 2, PUBLISH: 3, PUBACK: 4, SUBACK: 9 } as const;

/** Opens a connection, and calls `onPacket` for each packet. All packets here are shorter than 128 bytes. */
function open(port: number, clientId: string, clean: boolean, onPacket: (packet: Buffer) => void): Socket {
  const socket = connect(port, '127.0.0.1').setNoDelay();
  let rest: Buffer = Buffer.alloc(0);
  socket.on('data', (data: Buffer) => {
    rest = rest.length === 0 ? data : Buffer.concat([rest, data]);
    socket.cork();
    while (rest.length >= 2 && rest.length >= 2 + rest[1]!) {
      onPacket(rest.subarray(0, 2 + rest[1]!));
      rest = rest.subarray(2 + rest[1]!);
    }
    socket.uncork();
  });
  socket.write(
    generate({ cmd: 'connect', clientId, protocolId: 'MQTT', protocolVersion: 4, clean, keepalive: 0 }),
  );
  return socket;
}

/** Returns a copy of a PUBLISH with another packet id. */
function withId(publish: Buffer, id: number): Buffer {
  const packet = Buffer.from(publish);
  packet.writeUInt16BE(id, packet.length - PAYLOAD.length - 2);
  return packet;
}

const topicOf = (device: number) => `device/${device}`;

/** One tenant's devices, which are online with persistent sessions, and publishers that send QoS 1 to each in turn. */
export class ScaleLoad {
  sent = 0;
  acknowledged = 0;
  delivered = 0;
  disconnects = 0;
  private readonly ports: readonly number[];
  private readonly publishers: number;
  private readonly sockets: Socket[] = [];
  private readonly packets: readonly Buffer[];
  private isPublishing = true;

  /** Makes one of `parts` equal parts of the load. */
  constructor(ports: readonly number[], devices: number, parts: number) {
    this.publishers = PUBLISHERS / parts;
    this.ports = ports;
    const packet = {
      cmd: 'publish',
      payload: PAYLOAD,
      qos: 1,
      messageId: 1,
      retain: false,
      dup: false,
    } as const;
    this.packets = Array.from({ length: devices / parts }, (_, device) =>
      generate({ ...packet, topic: topicOf(device) }),
    );
  }

  async start(): Promise<void> {
    let next = 0;
    const work = async () => {
      while (next < this.packets.length) await this.addDevice(next++);
    };
    await Promise.all(Array.from({ length: CONNECTS_AT_ONCE }, work));
    for (let at = 0; at < this.publishers; at++) this.addPublisher(at);
  }

  private watch(socket: Socket): Socket {
    this.sockets.push(socket);
    return socket.on('error', () => undefined).once('close', () => this.disconnects++);
  }

  private addDevice(device: number): Promise<void> {
    return new Promise((subscribed, failed) => {
      const socket = open(this.ports[device % this.ports.length]!, `device-${device}`, false, packet => {
        const type = packet[0]! >> 4;
        if (type === PACKET.SUBACK) subscribed();
        if (type !== PACKET.PUBLISH) return;
        this.delivered++;
        const idAt = 4 + packet.readUInt16BE(2);
        socket.write(Buffer.of(PACKET.PUBACK << 4, 2, packet[idAt]!, packet[idAt + 1]!));
      });
      socket.write(
        generate({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: topicOf(device), qos: 1 }] }),
      );
      this.watch(socket).once('close', () => failed(new Error('a device was disconnected')));
    });
  }

  private addPublisher(number: number): void {
    const devices = this.packets.length;
    // Each publisher has devices of its own, so that its node's cache holds their topics.
    let device = number;
    let id = 0;
    const publish = () => {
      if (!this.isPublishing) return;
      const packet = withId(this.packets[device]!, (id = (id % 65_535) + 1));
      device = device + this.publishers < devices ? device + this.publishers : number;
      this.sent++;
      socket.write(packet);
    };
    const socket = open(this.ports[number % this.ports.length]!, `publisher-${number}`, true, packet => {
      if (packet[0]! >> 4 === PACKET.CONNACK) for (let at = 0; at < WINDOW; at++) publish();
      else {
        this.acknowledged++;
        publish();
      }
    });
    this.watch(socket);
  }

  /** Stops publishing, waits for the last messages, and returns the number of messages and connections that failed. */
  async stop(): Promise<number> {
    this.isPublishing = false;
    const endMs = performance.now() + DRAIN_MS;
    while (Math.min(this.delivered, this.acknowledged) < this.sent && performance.now() < endMs)
      await sleep(100);
    const faults = Math.abs(this.sent - this.delivered) + this.disconnects;
    for (const socket of this.sockets) socket.destroy();
    return faults;
  }

  /** Leaves one message in the queue of each device. Call it after `stop`. */
  fillQueues(): Promise<void> {
    return new Promise((filled, failed) => {
      let [sent, waiting] = [0, 1];
      const socket = open(this.ports[0]!, 'filler', true, () => {
        for (waiting--; waiting < WINDOW && sent < this.packets.length; waiting++)
          socket.write(withId(this.packets[sent]!, (sent++ % 65_535) + 1));
        if (waiting > 0) return;
        filled();
        socket.destroy();
      });
      socket.on('error', failed).once('close', () => failed(new Error('the publisher was disconnected')));
    });
  }
}
