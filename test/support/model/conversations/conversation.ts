/** Generates what one device says to a broker over several connections, and plays it. */
import type { Packet } from 'mqtt-packet';
import { connect, open, type Received, type TestClient } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import { SeededRandom } from '../../sim/random.js';

type Qos = 0 | 1 | 2;

type Request =
  | { readonly cmd: 'subscribe'; readonly filters: readonly string[]; readonly qos: Qos; readonly rh: number }
  | { readonly cmd: 'unsubscribe'; readonly filter: string }
  | { readonly cmd: 'publish'; readonly qos: Qos; readonly retain: boolean }
  | { readonly cmd: 'pingreq' };

interface Wake {
  /** The messages that a backend publishes while the device sleeps. An empty payload clears a retained message. */
  readonly commands: readonly { topic: string; payload: string; qos: Qos; retain: boolean }[];
  readonly isClean: boolean;
  readonly awaitsConnack: boolean;
  /** These packets leave in one write. The last one gets an answer. */
  readonly requests: readonly Request[];
  /** If true, the device sleeps at its last answer, and acknowledges no message. */
  readonly sleepsEarly: boolean;
}

export interface Conversation {
  readonly seed: number;
  readonly version: 4 | 5;
  readonly wakes: readonly Wake[];
}

/** No two filters overlap, because brokers may send one copy or several then. */
const FILTERS = ['a', 'b', 'config/+'];
const TOPICS = ['a', 'b', 'config/1', 'config/2', 'config/3'];
const QOS = [0, 1, 1, 2] as const;

export function conversationOf(seed: number): Conversation {
  const random = new SeededRandom(seed);
  const some = <T>(countMin: number, countMax: number, make: () => T) =>
    Array.from({ length: countMin + random.below(countMax - countMin + 1) }, make);
  const version = random.pick([4, 5] as const);
  const isClean = random.below(4) === 0;
  let count = 0;
  const command = () => {
    const retain = random.below(3) > 0;
    const payload = retain && random.below(8) === 0 ? '' : `command ${++count}`;
    return { topic: random.pick(TOPICS), payload, qos: random.pick(QOS), retain };
  };
  const request = (): Request => {
    const [kind, qos] = [random.below(8), random.pick(QOS)];
    if (kind === 0) return { cmd: 'pingreq' };
    if (kind === 1) return { cmd: 'unsubscribe', filter: random.pick(FILTERS) };
    if (kind < 4) return { cmd: 'publish', qos, retain: random.below(2) === 0 };
    const filters = [...new Set(some(1, 2, () => random.pick(FILTERS)))];
    return { cmd: 'subscribe', filters, qos, rh: version === 5 ? random.pick([0, 0, 1, 2]) : 0 };
  };
  const last: readonly Request[] = [{ cmd: 'pingreq' }, { cmd: 'publish', qos: 1, retain: false }];
  const wakes = some(2, 4, () => ({
    commands: some(0, 6, command),
    isClean: isClean || random.below(10) === 0,
    awaitsConnack: random.below(2) === 0,
    requests: [...some(0, 5, request), random.pick(last)],
    sleepsEarly: random.below(2) === 0,
  }));
  return { seed, version, wakes };
}

/** Returns the packets that the device has received in each connection until its last answer. It visits the nodes in turn. */
export async function play(
  { seed, version, wakes }: Conversation,
  nodes: readonly Target[],
): Promise<Received[][]> {
  const prefix = `device-${seed}`;
  const backend = await connect(nodes[0]!);
  const heard: Received[][] = [];
  for (const [at, wake] of wakes.entries()) {
    for (const { topic, payload, qos, retain } of wake.commands)
      await backend.publish(`${prefix}/${topic}`, payload, { qos, retain });
    // This acknowledgement follows the messages of QoS 0.
    await backend.publish(`${prefix}/marker`, 'sent', { qos: 1, retain: true });
    heard.push(await playWake(await open(nodes[at % nodes.length]!, { version }), prefix, wake));
  }
  await backend.disconnect();
  return heard;
}

async function playWake(device: TestClient, clientId: string, wake: Wake): Promise<Received[]> {
  const packets = wake.requests.map(request => packetOf(request, clientId, device.nextId()));
  const properties = { sessionExpiryInterval: wake.isClean ? 0 : 600 };
  const { version: protocolVersion } = device;
  const hello = device.encode({ cmd: 'connect', clientId, clean: wake.isClean, protocolVersion, properties });
  const bytes = packets.map(packet => device.encode(packet));
  const answers = packets.filter(packet => packet.cmd !== 'publish' || packet.qos > 0).length;
  const heard: Received[] = [];
  await new Promise<void>(done => {
    device.handler = packet => {
      heard.push(packet);
      if (packet.cmd === 'connack' && wake.awaitsConnack) device.sendBytes(Buffer.concat(bytes));
      if (heard.filter(({ cmd }) => cmd !== 'publish').length <= answers) return;
      device.handler = undefined;
      done();
    };
    device.sendBytes(wake.awaitsConnack ? hello : Buffer.concat([hello, ...bytes]));
  });
  for (const { cmd, messageId } of heard) {
    if (cmd !== 'pubrec') continue;
    device.send({ cmd: 'pubrel', messageId: messageId! });
    await device.expect('pubcomp');
  }
  if (!wake.sleepsEarly) {
    for (const packet of heard) if (packet.cmd === 'publish') await device.acknowledge(packet);
    await device.ping();
    device.send({ cmd: 'disconnect' });
  }
  await device.hangUp();
  return heard;
}

function packetOf(request: Request, prefix: string, messageId: number): Packet {
  switch (request.cmd) {
    case 'subscribe': {
      const { filters, qos, rh } = request;
      const subscriptions = filters.map(filter => ({ topic: `${prefix}/${filter}`, qos, rh }));
      return { cmd: 'subscribe', messageId, subscriptions };
    }
    case 'unsubscribe':
      return { cmd: 'unsubscribe', messageId, unsubscriptions: [`${prefix}/${request.filter}`] };
    case 'publish':
      return { ...request, messageId, topic: `${prefix}/state`, payload: 'awake', dup: false };
    default:
      return request;
  }
}
