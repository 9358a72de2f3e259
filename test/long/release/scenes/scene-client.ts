/** A connection of a scene. It pings, acknowledges at a given pace, and does not fail when the node closes it. */
import type { IPublishPacket, QoS } from 'mqtt-packet';
import type { Received, TestClient } from '../../../e2e/client/client.js';
import { DEADLINE_MS } from '../../../e2e/deadline.js';
import type { Receiver } from './scene.js';

const SLOW_ACK_MS = 100;

export class SceneClient {
  private readonly client: TestClient;
  private readonly onMessage: (message: IPublishPacket) => void;
  private readonly timers: NodeJS.Timeout[] = [];
  private readonly withheld: IPublishPacket[] = [];
  private isPrompt: boolean;
  private unanswered = 0;
  private onAnswered: (() => void) | undefined;

  constructor(
    client: TestClient,
    keepalive: number,
    habit: Receiver['habit'],
    onMessage: (message: IPublishPacket) => void,
  ) {
    this.client = client;
    this.onMessage = onMessage;
    this.isPrompt = habit === 'prompt';
    if (keepalive > 0) this.timers.push(setInterval(() => client.send({ cmd: 'pingreq' }), 250 * keepalive));
    if (habit === 'slow') this.timers.push(setInterval(() => this.acknowledge(1), SLOW_ACK_MS));
    const { onClose } = client.wire;
    client.wire.onClose = reason => {
      onClose(reason);
      this.stopTimers();
      this.onAnswered?.();
    };
    client.handler = packet => this.handle(packet);
    for (const packet of client.unread.splice(0)) this.handle(packet);
  }

  get isClosed(): boolean {
    return this.client.closed !== undefined;
  }

  subscribe(topic: string, qos: QoS): Promise<void> {
    this.unanswered++;
    this.client.send({ cmd: 'subscribe', messageId: this.client.nextId(), subscriptions: [{ topic, qos }] });
    return this.answered();
  }

  publish(topic: string, payload: string | Buffer, qos: QoS, retain = false): void {
    if (qos > 0) this.unanswered++;
    this.client.post(topic, payload, { qos, retain });
  }

  /** Waits until all requests have their answers, or the connection has ended. */
  async answered(): Promise<void> {
    if (this.unanswered === 0 || this.isClosed) return;
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve, reject) => {
      this.onAnswered = resolve;
      const fail = () => reject(new Error(`${this.client.clientId} lacks ${this.unanswered} answers`));
      timer = setTimeout(fail, DEADLINE_MS);
    }).finally(() => clearTimeout(timer));
  }

  /** Acknowledges all messages from now on. */
  catchUp(): void {
    this.isPrompt = true;
    this.acknowledge(this.withheld.length);
  }

  /** Closes the sending side of the socket behind all that was sent. */
  leave(sendsDisconnect: boolean): void {
    this.stopTimers();
    if (sendsDisconnect) this.client.send({ cmd: 'disconnect' });
    this.client.wire.end();
  }

  /** Leaves in order, and waits until the node has closed the connection. */
  disconnect(): Promise<void> {
    this.leave(true);
    return this.client.ended();
  }

  drop(): void {
    this.stopTimers();
    this.client.drop();
  }

  private stopTimers(): void {
    for (const timer of this.timers) clearInterval(timer);
  }

  private acknowledge(count: number): void {
    for (const { qos, messageId } of this.withheld.splice(0, count))
      this.client.send({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: messageId! });
  }

  private handle(packet: Received): void {
    const messageId = packet.messageId!;
    if (packet.cmd === 'publish') {
      this.onMessage(packet);
      if (packet.qos > 0) this.withheld.push(packet);
      if (this.isPrompt) this.acknowledge(1);
    } else if (packet.cmd === 'pubrel') this.client.send({ cmd: 'pubcomp', messageId });
    else if (packet.cmd === 'pubrec' && (packet.reasonCode ?? 0) < 0x80)
      this.client.send({ cmd: 'pubrel', messageId });
    else if (/^(suback|puback|pubrec|pubcomp)$/.test(packet.cmd) && --this.unanswered === 0)
      this.onAnswered?.();
  }
}
