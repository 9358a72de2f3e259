import { parser } from 'mqtt-packet';
import type { AnyPacket } from './fake-socket.js';
import type { Broker } from './harness.js';
import type { ConnectOptions, TestClient } from './test-client.js';

/** A client behind a link of limited speed. Its kernel takes `kernelBytesMax` before the socket blocks. */
export class SlowClient {
  readonly client: TestClient;
  bytesPerSecond: number;
  /** The packets that have crossed the link, each with the broker's time of its arrival as `atMs`. */
  readonly arrived: AnyPacket[] = [];
  private readonly kernelBytesMax: number;
  private readonly parser;
  private inKernel = Buffer.alloc(0);

  constructor(broker: Broker, bytesPerSecond: number, options: ConnectOptions = {}, kernelBytesMax = 1e6) {
    this.client = broker.connect(options);
    this.bytesPerSecond = bytesPerSecond;
    this.kernelBytesMax = kernelBytesMax;
    const { socket } = this.client;
    const write = (bytes: Buffer): number => {
      this.inKernel = Buffer.concat([this.inKernel, bytes]);
      if (socket.pendingBytes > 0 || this.inKernel.length > kernelBytesMax)
        socket.pendingBytes += bytes.length;
      return socket.pendingBytes;
    };
    Object.assign(socket, { write, undeliveredBytes: () => this.inKernel.length - socket.pendingBytes });
    this.parser = parser({ protocolVersion: socket.version }).on('packet', (packet: AnyPacket) => {
      const { cmd, qos, messageId } = packet;
      this.arrived.push({ ...packet, atMs: broker.wallMs });
      if (cmd === 'publish' && qos === 1) this.client.send({ cmd: 'puback', messageId });
    });
  }

  get bytesOnLink(): number {
    return this.inKernel.length;
  }

  get messages(): AnyPacket[] {
    return this.arrived.filter(({ cmd }) => cmd === 'publish');
  }

  /** The last payload of each topic, without its padding. */
  get state(): Map<string, string> {
    return new Map(this.messages.map(({ topic, payload }) => [topic, String(payload).trim()]));
  }

  /** Lets the bytes of one tick cross the link. */
  tick(): void {
    const { socket } = this.client;
    const bytes = this.inKernel.subarray(0, this.bytesPerSecond / 10);
    this.inKernel = this.inKernel.subarray(bytes.length);
    if (socket.pendingBytes > 0 && this.inKernel.length <= this.kernelBytesMax) socket.drain();
    else
      socket.pendingBytes = Math.min(
        socket.pendingBytes,
        Math.max(0, this.inKernel.length - this.kernelBytesMax),
      );
    if (bytes.length > 0) this.parser.parse(bytes);
  }
}

/** Lets time pass. `eachTick` runs ten times a second. */
export function runLinks(
  broker: Broker,
  clients: readonly SlowClient[],
  seconds: number,
  eachTick?: (tick: number) => void,
): void {
  for (let tick = 0; tick < seconds * 10; tick++) {
    eachTick?.(tick);
    broker.pump();
    for (const client of clients) client.tick();
    broker.advance(100);
  }
}
