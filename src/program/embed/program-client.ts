import { randomUUID } from 'node:crypto';
import {
  generate,
  type IConnackPacket,
  type IPublishPacket,
  type IPubrecPacket,
  type ISubackPacket,
  type Packet,
  parser,
} from 'mqtt-packet';
import type { ConnectionSocket } from '../../broker/mqtt/connection/connection-socket.js';
import type { Accept, SocketHandler } from '../../broker/transport/transport.js';
import { Fifo } from '../../common/base/fifo.js';
import type { ReceivedMessage, SubscribeOptions } from './broker.js';

const PACKET_IDS = 65_535;
const VERSION = { protocolVersion: 5 } as const;
/** The first reason code that is a refusal. */
const REFUSED = 0x80;

/** Receives the broker's response, or undefined if the broker is closed. */
type Responded = (packet: Packet | undefined) => void;

interface WaitingMessage {
  readonly packet: IPublishPacket;
  readonly answered: Responded;
  readonly failed: (error: unknown) => void;
}

/** The program as a client of its own broker: MQTT 5, without a socket. */
export class ProgramClient implements ConnectionSocket {
  readonly transport = 'tcp';
  /** The address is empty, so that no ban of an address range matches the program. */
  readonly remoteAddress = '';
  readonly remotePort = 0;
  readonly certificate = undefined;
  readonly admitted = true;
  readonly isProgram = true;
  readonly pendingBytes = 0;
  private readonly handler: SocketHandler;
  private readonly parser = parser(VERSION);
  /** The callbacks that await a response, by packet id. Id 0 awaits the CONNACK. */
  private readonly responses = new Map<number, Responded>();
  /** The messages that wait until the broker's Receive Maximum allows more. */
  private readonly messages = new Fifo<WaitingMessage>();
  /** The number of unacknowledged QoS 1 and 2 messages. `pendingMax` is its limit. */
  private pending = 0;
  private pendingMax = 0;
  private listener: (message: ReceivedMessage) => unknown = () => undefined;
  private acknowledgesAfter = false;
  private output: Buffer[] = [];
  private isPaused = false;
  private isFlushDue = false;
  private isLeaving = false;
  private isClosed = false;
  private closeReason = 'the broker is closed';
  /** Called when the broker or the program has ended the connection. */
  onEnd: () => void = () => undefined;
  private lastId = 0;

  constructor(accept: Accept) {
    this.parser.on('packet', packet => this.received(packet));
    this.handler = accept(this);
  }

  async open(username: string): Promise<void> {
    const clientId = `program-${randomUUID()}`;
    this.send({
      cmd: 'connect',
      protocolId: 'MQTT',
      ...VERSION,
      clientId,
      username,
      clean: true,
      keepalive: 0,
    });
    const { reasonCode = 0, properties } = (await this.responseTo(0)) as IConnackPacket;
    if (reasonCode > 0)
      throw new Error(`the broker refused the program's own client (reason code ${reasonCode})`);
    this.pendingMax = properties?.receiveMaximum ?? PACKET_IDS;
  }

  async publish(message: ReceivedMessage): Promise<void> {
    const packet = { cmd: 'publish', dup: false, ...message } as IPublishPacket;
    const response = await new Promise<Packet | undefined>((answered, failed) => {
      if (this.isClosed) return answered(undefined);
      this.messages.push({ packet, answered, failed });
      this.sendMessages();
    });
    const { reasonCode = 0 } = this.unlessClosed(response) as IPubrecPacket;
    if (reasonCode >= REFUSED)
      throw new Error(`the message to ${message.topic} is refused (reason code ${reasonCode})`);
  }

  /** Subscribes to one filter. It may be called only once per client. */
  async subscribe(
    topic: string,
    listener: (message: ReceivedMessage) => unknown,
    { qos = 1, acknowledge }: SubscribeOptions,
  ): Promise<void> {
    this.listener = listener;
    this.acknowledgesAfter = acknowledge === 'after';
    const messageId = this.takeId();
    this.send({ cmd: 'subscribe', messageId, subscriptions: [{ topic, qos }] });
    const [code] = ((await this.responseTo(messageId)) as ISubackPacket).granted as number[];
    if (code! < REFUSED) return;
    this.end();
    throw new Error(`the subscription to ${topic} is refused (reason code ${code})`);
  }

  /** Ends the subscription. The acknowledgements of finished work still reach the broker. */
  leave(): void {
    if (!this.acknowledgesAfter) return this.end();
    this.isLeaving = true;
    // A listener that leaves as its last step is acknowledged within this turn.
    setImmediate(() => this.send({ cmd: 'disconnect', reasonCode: 0 }));
  }

  // -- to the broker ---------------------------------------------------------------------------------------------

  private takeId(): number {
    do this.lastId = (this.lastId % PACKET_IDS) + 1;
    while (this.responses.has(this.lastId));
    return this.lastId;
  }

  private unlessClosed(response: Packet | undefined): Packet {
    if (response === undefined) throw new Error(this.closeReason);
    return response;
  }

  private async responseTo(id: number): Promise<Packet> {
    return this.unlessClosed(
      await new Promise<Packet | undefined>(responded => {
        if (this.isClosed) responded(undefined);
        else this.responses.set(id, responded);
      }),
    );
  }

  private sendMessages(): void {
    for (let next = this.messages.at(0); next !== undefined; next = this.messages.at(0)) {
      const { packet, answered, failed } = next;
      if (packet.qos > 0 && this.pending === this.pendingMax) return;
      this.messages.shift();
      if (packet.qos > 0) packet.messageId = this.takeId();
      try {
        this.send(packet);
      } catch (error) {
        // The program has passed a value that MQTT cannot carry.
        failed(error);
        continue;
      }
      if (packet.qos === 0) answered(packet);
      else {
        this.pending++;
        this.responses.set(packet.messageId!, answered);
      }
    }
  }

  private send(packet: Packet): void {
    this.output.push(generate(packet, VERSION));
    this.flushSoon();
  }

  /** Passes the output to the broker in a later turn, so that the broker is never re-entered. */
  private flushSoon(): void {
    if (this.isFlushDue || this.isPaused) return;
    this.isFlushDue = true;
    setImmediate(() => {
      this.isFlushDue = false;
      if (this.isClosed || this.isPaused || this.output.length === 0) return;
      const bytes = Buffer.concat(this.output.splice(0));
      this.handler.onData(bytes, 0, bytes.length);
    });
  }

  // -- from the broker -------------------------------------------------------------------------------------------

  private received(packet: Packet): void {
    if (packet.cmd === 'publish') return this.deliver(packet);
    if (packet.cmd === 'disconnect') {
      this.closeReason = `the broker closed the connection: ${packet.properties?.reasonString}`;
      return;
    }
    const id = packet.messageId ?? 0;
    if (packet.cmd === 'pubrel') return this.send({ cmd: 'pubcomp', messageId: id, reasonCode: 0 });
    this.responses.get(id)?.(packet);
    this.responses.delete(id);
    if (packet.cmd === 'pubrec' && (packet.reasonCode ?? 0) < REFUSED)
      this.send({ cmd: 'pubrel', messageId: id, reasonCode: 0 });
    if (packet.cmd !== 'pubrec' && packet.cmd !== 'puback') return;
    this.pending--;
    this.sendMessages();
  }

  private deliver({ topic, payload, qos, retain, messageId, properties = {} }: IPublishPacket): void {
    if (!this.acknowledgesAfter) this.acknowledge(qos, messageId, 0);
    const message = { topic, payload: payload as Buffer, qos, retain, properties } as ReceivedMessage;
    queueMicrotask(() => {
      if (this.isClosed || this.isLeaving) return;
      if (this.acknowledgesAfter) void this.work(message, messageId);
      else this.listener(message);
    });
  }

  private async work(message: ReceivedMessage, messageId: number | undefined): Promise<void> {
    const { qos } = message;
    try {
      await this.listener(message);
      this.acknowledge(qos, messageId, 0);
    } catch {
      this.acknowledge(qos, messageId, REFUSED);
    }
  }

  private acknowledge(qos: number, messageId: number | undefined, reasonCode: number): void {
    if (qos > 0) this.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId!, reasonCode });
  }

  write(bytes: Buffer): number {
    // The bytes are copied, because the parser keeps parts of them and the broker reuses its memory.
    if (!this.isClosed) this.parser.parse(Buffer.from(bytes));
    return 0;
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
    if (this.output.length > 0) this.flushSoon();
  }

  end(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    for (const responded of this.responses.values()) responded(undefined);
    for (const { answered } of this.messages.takeAll()) answered(undefined);
    this.responses.clear();
    this.onEnd();
    setImmediate(() => this.handler.onClose(undefined));
  }

  destroy(): void {
    this.end();
  }
}
