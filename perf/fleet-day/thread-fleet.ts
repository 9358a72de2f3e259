/** The devices of one mqtt thread. This file runs inside the node (fleet-node.ts). */
import { connect } from 'node:net';
import type { Accept } from '../../src/broker/transport/transport.js';
import { Device, type DeviceOwner } from './device.js';
import { Counts, type FleetKind, type Order, onMessage, send } from './orders.js';

/** The event loop takes this many ready sockets from the kernel at once. */
const READS_PER_TURN = 1024;
const ACCEPTS_PER_TURN = 64;
const RETRY_MS = 1000;

class ThreadFleet implements DeviceOwner {
  prefix = '';
  fleet: FleetKind = 'silent';
  readonly counts = new Counts();
  private readonly accept: Accept;
  /** The devices that the node has admitted. A refused one is garbage, as its socket would be. */
  private devices: Device[] = [];
  private wanted = 0;
  private begun = 0;
  /** The number of further handshakes that may begin. */
  private freeHandshakes = 0;
  /** The devices of `reading` from `readAt` on are read first, and then those of `readable`. */
  private reading: Device[] = [];
  private readAt = 0;
  private readable: Device[] = [];
  private isScheduled = false;

  constructor(accept: Accept) {
    this.accept = accept;
  }

  follow(order: Order): void {
    if (order.kind === 'connect') {
      this.prefix = order.prefix;
      this.fleet = order.fleet ?? 'silent';
      this.wanted = order.devices;
      this.begun = 0;
      this.freeHandshakes = order.atOnce;
      this.schedule();
    } else if (order.kind === 'report') for (const device of this.devices) device.report();
    else if (order.kind === 'vanish') {
      for (const device of this.devices) device.vanish();
      this.devices = [];
    }
  }

  markReadable(device: Device): void {
    this.readable.push(device);
    this.schedule();
  }

  onHandshakeEnded(device: Device, isAdmitted: boolean): void {
    if (isAdmitted) this.devices.push(device);
    else if (this.fleet !== 'silent')
      return void setTimeout(() => new Device(this, device.number, this.accept), RETRY_MS).unref();
    this.freeHandshakes++;
    this.schedule();
  }

  private schedule(): void {
    if (!this.isScheduled) setImmediate(this.turn);
    this.isScheduled = true;
  }

  private readonly turn = (): void => {
    this.isScheduled = false;
    if (this.reading.length === 0) [this.reading, this.readable] = [this.readable, this.reading];
    const end = Math.min(this.reading.length, this.readAt + READS_PER_TURN);
    while (this.readAt < end) this.reading[this.readAt++]!.read();
    if (end === this.reading.length) this.reading.length = this.readAt = 0;
    const accepts = Math.min(ACCEPTS_PER_TURN, this.freeHandshakes, this.wanted - this.begun);
    this.freeHandshakes -= accepts;
    for (let left = accepts; left > 0; left--) new Device(this, this.begun++, this.accept);
    if (this.reading.length + this.readable.length > 0) this.schedule();
  };
}

/** Gives devices to the acceptor of the listener `tcp`, as the benchmark at `FLEET_DAY_PORT` orders. */
export function offerDevices(accept: Accept, listener: string): void {
  if (listener !== 'tcp') return;
  const fleet = new ThreadFleet(accept);
  const socket = connect(Number(process.env.FLEET_DAY_PORT), '127.0.0.1').setNoDelay().unref();
  onMessage<Order>(socket, order =>
    order.kind === 'count' ? send(socket, fleet.counts) : fleet.follow(order),
  );
}
