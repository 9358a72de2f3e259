/** A device that publishes at a fixed period over a real socket, and can be made to fail. */
import { connect, type Socket } from 'node:net';
import { generate } from 'mqtt-packet';
import type { Broker } from '../e2e/broker.js';

export interface Habit {
  readonly periodMs: number;
  /** How the device ends its connection after each report. Without this, it stays connected. */
  readonly leaves?: 'disconnect' | 'reset';
  /** True if each connection has a new client id, of which the device's name is the prefix. */
  readonly drawsIds?: boolean;
}

const CONNACK_BYTES = 4;
const PUBACK_BYTES = 4;

export class PeriodicDevice {
  /** The number of connections that the broker has accepted. */
  connections = 0;
  private readonly name: string;
  private readonly habit: Habit;
  private readonly brokers: readonly Broker[];
  private readonly number: number;
  private turn: number;
  private socket: Socket | undefined;
  private timer: NodeJS.Timeout;

  /** `number` gives the device its loopback address, its first node, and its phase. */
  constructor(name: string, habit: Habit, brokers: readonly Broker[], number: number) {
    this.name = name;
    this.habit = habit;
    this.brokers = brokers;
    this.number = number;
    this.turn = number;
    this.timer = setTimeout(this.report, (number * 97) % habit.periodMs);
  }

  /** Stops publishing, but keeps the connection. */
  hang(): void {
    clearTimeout(this.timer);
  }

  /** A sleeper finishes the report that it has begun, and never wakes again. */
  die(): void {
    this.hang();
    if (this.habit.leaves === undefined && this.socket?.destroyed === false) this.socket.resetAndDestroy();
  }

  private readonly report = (): void => {
    this.timer = setTimeout(this.report, this.habit.periodMs);
    if (this.socket?.closed !== false) this.socket = this.open();
    else if (this.habit.leaves !== undefined) return;
    const topic = `fleet/${this.name}`;
    this.socket.write(
      generate({ cmd: 'publish', topic, payload: '21.5', qos: 1, messageId: 1, dup: false, retain: false }),
    );
  };

  /** Connects to the next node, as behind a load balancer. */
  private open(): Socket {
    const { name, number, habit } = this;
    const { host, ports } = this.brokers[this.turn++ % this.brokers.length];
    const localAddress = `127.0.${1 + Math.floor(number / 250)}.${1 + (number % 250)}`;
    const clientId = habit.drawsIds
      ? name + (0x1000_0000 + ((this.turn * 2_654_435_761) % 0xf000_0000)).toString(16)
      : name;
    const socket = connect({ host, port: ports.tcp, localAddress }).on('error', () => undefined);
    socket.once('data', () => this.connections++);
    socket.on('data', () => {
      if (socket.bytesRead < CONNACK_BYTES + PUBACK_BYTES) return;
      if (habit.leaves === 'disconnect') socket.end(generate({ cmd: 'disconnect' }));
      if (habit.leaves === 'reset') socket.resetAndDestroy();
    });
    socket.write(generate({ cmd: 'connect', clientId, keepalive: 0 }));
    return socket;
  }
}
