import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { generate } from 'mqtt-packet';
import type { Broker } from '../e2e/broker.js';

const AT_ONCE = 100;
const REPORT_EVERY_MS = 10;

/** Many sensors that subscribe to their commands and report in turn. Unlike test clients, they outlive a test. */
export class Fleet {
  private readonly sockets: Socket[] = [];
  private timer: NodeJS.Timeout | undefined;

  async connect(brokers: readonly Broker[], count: number): Promise<void> {
    for (let first = 0; first < count; first += AT_ONCE) {
      const numbers = Array.from({ length: Math.min(AT_ONCE, count - first) }, (_, at) => first + at);
      await Promise.all(numbers.map(number => this.open(brokers[number % brokers.length], number)));
    }
    let turn = 0;
    this.timer = setInterval(() => {
      const number = turn++ % count;
      const payload = JSON.stringify({ celsius: 18 + (turn % 70) / 10 });
      const topic = `${topicOf(number)}/temperature`;
      this.sockets[number].write(
        generate({ cmd: 'publish', topic, payload, qos: 0, dup: false, retain: turn <= 12 }),
      );
    }, REPORT_EVERY_MS);
  }

  private async open({ host, ports }: Broker, number: number): Promise<void> {
    const socket = connect(ports.tcp, host).on('error', () => undefined);
    this.sockets[number] = socket;
    socket.write(generate({ cmd: 'connect', clientId: nameOf(number), keepalive: 0 }));
    socket.write(
      generate({
        cmd: 'subscribe',
        messageId: 1,
        subscriptions: [{ topic: `${topicOf(number)}/#`, qos: 0 }],
      }),
    );
    await once(socket, 'data');
    socket.resume();
  }

  close(): void {
    clearInterval(this.timer);
    for (const socket of this.sockets) socket.destroy();
  }
}

const nameOf = (number: number) => `sensor-${String(number).padStart(4, '0')}`;
const topicOf = (number: number) => `plant/line-${1 + (number % 4)}/${nameOf(number)}`;
