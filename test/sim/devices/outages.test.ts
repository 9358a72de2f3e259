/** Clients publish while the store's refusals for a missing majority are on their way. All times are virtual. */
import { expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { randomFor } from '../../support/seed.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { ClientSocket } from '../../support/sim/devices/socket.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';
import { PEER } from '../../support/sim/sessions/front.js';
import type { AnyPacket } from '../../support/unit/broker/mqtt/fake-socket.js';

const STEP_MS = 50;
const STEPS = 16;

/** A client that resends its unacknowledged messages in order when it has been disconnected. */
class Client {
  readonly id: string;
  readonly unacknowledged = new Map<number, AnyPacket>();
  readonly messages: AnyPacket[] = [];
  socket: ClientSocket;
  isConnected = false;
  #lastId = 0;

  constructor(at: WholeNode, id: string, version: 4 | 5, clean: boolean) {
    this.id = id;
    const connect = () => {
      const properties = { sessionExpiryInterval: clean ? 0 : 3600 };
      this.isConnected = false;
      this.socket = new ClientSocket(at, version);
      this.socket.up({
        cmd: 'connect',
        protocolVersion: version,
        clientId: id,
        clean,
        keepalive: 0,
        properties,
      });
      this.socket.onReceived = packet => (packet.cmd === 'closed' ? connect() : this.#receive(packet));
    };
    connect();
  }

  publish(message: AnyPacket): void {
    const packet = { cmd: 'publish', messageId: ++this.#lastId, ...message };
    if (packet.qos > 0) this.unacknowledged.set(packet.messageId, packet);
    if (this.isConnected) this.socket.up(packet);
  }

  #receive(packet: AnyPacket): void {
    const { cmd, messageId } = packet;
    if (cmd === 'connack' && !packet.reasonCode && !packet.returnCode) {
      this.isConnected = true;
      for (const open of this.unacknowledged.values()) this.socket.up({ ...open, dup: true });
    } else if (cmd === 'publish') {
      this.messages.push(packet);
      this.socket.up({ cmd: 'puback', messageId });
    } else if (cmd === 'puback' || cmd === 'pubrec') this.unacknowledged.delete(messageId);
  }
}

it('messages keep their order, and topics their newest value, after ten seconds without a majority', () => {
  const random = randomFor('outage');
  const world = new DeviceWorld(1 + random.below(1_000_000), 3).form();
  const { time } = world;
  const node = random.pick(world.nodes);
  const away = new Client(node, 'reader', 4, false);
  away.socket.up({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: 'numbers/#', qos: 1 }] });
  const writers = (
    [
      [4, true, 1],
      [4, true, 2],
      [4, false, 1],
      [4, false, 2],
      [5, false, 2],
    ] as const
  ).map(([version, clean, qos]) => ({
    qos,
    client: new Client(node, `${version}-${clean}-${qos}`, version, clean),
  }));
  const retainers = [0, 1].map(qos => ({ qos, client: new Client(node, `retainer-${qos}`, 4, true) }));
  time.run(2000);
  away.socket.hangUp();
  time.run(500);

  const steps = Array.from({ length: STEPS }, (_, at) => at + 1);
  const count = (step: number) => {
    for (const { client, qos } of writers)
      client.publish({ topic: `numbers/${client.id}`, payload: `${step}`, qos });
  };
  const retain = (client: Client, step: number, payload: string, qos: number) =>
    client.publish({ topic: `${client.id}/${step}`, payload, qos, retain: true });
  const repairs = world.others([node]).map(other => world.freeze(other));
  count(0);
  for (const { client } of retainers) for (const step of steps) retain(client, step, 'old', 1);
  time.run(TIMINGS.refuseAfterMs - (STEPS / 4) * STEP_MS);
  for (const step of steps) {
    // The thread reads these messages before a refusal that has arrived while it was busy.
    node.threads[PEER.MQTT]!.block(STEP_MS - 0.5);
    count(step);
    for (const { client, qos } of retainers) retain(client, step, 'new', qos);
    time.run(STEP_MS);
  }
  time.run(random.below(2000));
  for (const repair of repairs) repair();
  world.until(
    () => [...writers, ...retainers].find(({ client }) => client.unacknowledged.size > 0)?.client.id,
    30_000,
  );

  const reader = new Client(node, 'reader', 4, false);
  time.run(5000);
  for (const { client } of writers) {
    const own = reader.messages.filter(({ topic }) => topic === `numbers/${client.id}`);
    expect
      .soft([...new Set(own.map(({ payload }) => `${payload}`))].join(), client.id)
      .toBe([0, ...steps].join());
  }
  for (const { client } of retainers) {
    const stale = steps.filter(step => world.retained(`${client.id}/${step}`).join() !== 'new');
    expect.soft(stale, client.id).toEqual([]);
  }
});
