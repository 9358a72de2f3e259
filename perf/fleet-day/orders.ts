/** The messages between the benchmark and the devices in a node's mqtt threads. Each is one line of JSON. */
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';

/**
 * Devices with a status connect until they are admitted, and then retain "online" on their will's topic. So do those of a
 * `mixed` fleet, in which the devices with even numbers have clean sessions.
 */
export type FleetKind = 'silent' | 'with-status' | 'mixed';

export type Order =
  /** Connects `devices` devices, of which at most `atOnce` are between their CONNECT and their SUBACK. */
  | {
      readonly kind: 'connect';
      readonly prefix: string;
      readonly devices: number;
      readonly atOnce: number;
      readonly fleet?: FleetKind;
    }
  /** Has each connected device publish one message. */
  | { readonly kind: 'report' }
  /** Closes all connections without a DISCONNECT. */
  | { readonly kind: 'vanish' }
  /** Asks for the `Counts`. */
  | { readonly kind: 'count' };

/** The events of the devices since the node's start. */
export class Counts {
  /** A device counts as admitted when its subscriptions are in effect. */
  admitted = 0;
  /** The admitted devices whose session was present. */
  resumed = 0;
  /** The devices that got a CONNACK with a reason for their refusal. */
  refused = 0;
  /** The devices whose connection the node closed without that. */
  disconnected = 0;
  /** The devices whose own close the node has seen. */
  vanished = 0;
  received = 0;
  acknowledged = 0;
}

export function send(socket: Socket, message: Order | Counts): void {
  socket.write(`${JSON.stringify(message)}\n`);
}

export function onMessage<Message>(socket: Socket, handle: (message: Message) => void): void {
  createInterface({ input: socket })
    .on('line', line => handle(JSON.parse(line)))
    .on('error', () => socket.destroy());
}
