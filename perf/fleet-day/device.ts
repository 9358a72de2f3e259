/** A device with a retained will, which speaks MQTT 3.1.1 and stands in for its own socket. */
import type { Accept, ClientSocket, SocketHandler } from '../../src/broker/transport/transport.js';
import type { Counts, FleetKind } from './orders.js';

const CONNACK = 2;
const PUBLISH = 3;
const PUBACK = 4;
const SUBACK = 9;
/** No device pings during a run. */
const KEEP_ALIVE = '\x70\x00';
/** A will at QoS 1 that is retained, without and with a clean session. */
const PERSISTENT_FLAGS = '\x2c';
const CLEAN_FLAGS = '\x2e';
const READING = 'x'.repeat(64);
const SCRATCH = Buffer.alloc(1024);
const NO_BYTES = Buffer.alloc(0);

/** The part of a thread's fleet that its devices use. */
export interface DeviceOwner {
  readonly prefix: string;
  readonly fleet: FleetKind;
  readonly counts: Counts;
  /** Has `Device.read` called in a later turn, as the kernel reports a readable socket. */
  markReadable(device: Device): void;
  onHandshakeEnded(device: Device, isAdmitted: boolean): void;
}

const field = (text: string): string => `\0${String.fromCharCode(text.length)}${text}`;
/** Each character of a packet is a byte. All packets are shorter than 128 bytes. */
const packet = (header: number, body: string): string => String.fromCharCode(header, body.length) + body;

export class Device implements ClientSocket {
  private state: 'connecting' | 'ready' | 'vanished' | 'closed' = 'connecting';
  private isPaused = false;
  private isReadable = false;
  /** The bytes that the node has not read yet. */
  private input = '';
  /** The beginning of a packet from the node. */
  private partial = NO_BYTES;
  private readonly owner: DeviceOwner;
  readonly number: number;
  private readonly handler: SocketHandler;

  constructor(owner: DeviceOwner, number: number, accept: Accept) {
    this.owner = owner;
    this.number = number;
    this.handler = accept(this);
    const will = field(`state/${this.id}`) + field('offline');
    const flags = owner.fleet === 'mixed' && number % 2 === 0 ? CLEAN_FLAGS : PERSISTENT_FLAGS;
    this.send(packet(0x10, `${field('MQTT')}\x04${flags}${KEEP_ALIVE}${field(this.id)}${will}`));
  }

  private get id(): string {
    return this.owner.prefix + this.number;
  }

  report(): void {
    if (this.state === 'ready') this.send(packet(0x32, `${field(`data/${this.id}`)}\0\x02${READING}`));
  }

  vanish(): void {
    if (this.state !== 'ready') return;
    this.state = 'vanished';
    this.send('');
  }

  private send(bytes: string): void {
    this.input += bytes;
    if (this.isPaused || this.isReadable) return;
    this.isReadable = true;
    this.owner.markReadable(this);
  }

  /** Gives the node the waiting input or, after it, the end of the stream. */
  read(): void {
    this.isReadable = false;
    if (this.isPaused || this.state === 'closed') return;
    if (this.input === '') return this.state === 'vanished' ? this.destroy() : undefined;
    const { handler } = this;
    const length = SCRATCH.write(this.input, 'latin1');
    this.input = '';
    const start = handler.memory.take(SCRATCH, length);
    handler.onData(handler.memory.bytes, start, start + length, true);
    if (this.state === 'vanished') this.send('');
  }

  private receive(header: number, bytes: Buffer, at: number): void {
    const { counts } = this.owner;
    const type = header >> 4;
    if (type === CONNACK) this.onConnack(bytes[at] === 1, bytes[at + 1]!);
    else if (type === SUBACK) this.endHandshake('ready');
    else if (type === PUBACK) counts.acknowledged++;
    else if (type === PUBLISH) {
      const idAt = at + 2 + bytes.readUInt16BE(at);
      counts.received++;
      this.send(String.fromCharCode(PUBACK << 4, 2, bytes[idAt]!, bytes[idAt + 1]!));
    }
  }

  private onConnack(isPresent: boolean, returnCode: number): void {
    if (returnCode !== 0) {
      this.owner.counts.refused++;
      this.close();
    } else if (isPresent) {
      this.owner.counts.resumed++;
      this.endHandshake('ready');
    } else this.send(packet(0x82, `\0\x01${field(`command/${this.id}`)}\x01${field('all')}\x01`));
  }

  private endHandshake(state: 'ready' | 'closed'): void {
    if (this.state === 'connecting') this.owner.onHandshakeEnded(this, state === 'ready');
    if (state === 'ready') this.owner.counts.admitted++;
    this.state = state;
    if (state === 'ready' && this.owner.fleet !== 'silent')
      this.send(packet(0x33, `${field(`state/${this.id}`)}\0\x03online`));
  }

  private close(): void {
    this.endHandshake('closed');
    queueMicrotask(() => this.handler.onClose(undefined));
  }

  // -- ClientSocket. Its constants are getters, so that they take no memory ------------------------------------

  get transport(): 'tcp' {
    return 'tcp';
  }

  get remoteAddress(): string {
    return '127.0.0.1';
  }

  get remotePort(): number {
    return 1;
  }

  get certificate(): undefined {
    return undefined;
  }

  get admitted(): boolean {
    return true;
  }

  get pendingBytes(): number {
    return 0;
  }

  write(written: Buffer): number {
    const bytes = this.partial.length === 0 ? written : Buffer.concat([this.partial, written]);
    let at = 0;
    while (at + 1 < bytes.length && at + 2 + bytes[at + 1]! <= bytes.length) {
      this.receive(bytes[at]!, bytes, at + 2);
      at += 2 + bytes[at + 1]!;
    }
    this.partial = at === bytes.length ? NO_BYTES : Buffer.from(bytes.subarray(at));
    return 0;
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
    if (this.input !== '' || this.state === 'vanished') this.send('');
  }

  end(): void {
    this.destroy();
  }

  destroy(): void {
    if (this.state === 'closed') return;
    if (this.state === 'vanished') this.owner.counts.vanished++;
    else this.owner.counts.disconnected++;
    this.close();
  }
}
