import { STOP_GRACE_MS } from '../../../../src/common/contract/session-dict.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { LAN } from '../network.js';
import type { RunSettings } from '../playable.js';
import { type Outcome, played } from '../played.js';
import { SeededRandom } from '../random.js';
import type { Figure } from '../underlay/story.js';
import { DEVICE_TOPICS, Device } from './device.js';
import {
  cut,
  type Fault,
  flapping,
  freeze,
  oneWay,
  singleLink,
  slowDisk,
  slowDisks,
  stalls,
  tcpOnly,
} from './faults.js';
import { DeviceWorld } from './world.js';

interface Scenario {
  readonly faults: readonly Fault[];
  /** The number of devices that first connect during the faults. */
  readonly arrivals?: number;
}

export const DEVICE_SCENARIOS = [
  {
    name: 'device-faults',
    about: 'cuts, one-way cuts, single links, lost TCP, freezes, slow disks and flapping',
    faults: [cut, oneWay, singleLink, tcpOnly, freeze, slowDisk, flapping],
  },
  { name: 'device-freezes', about: 'a node stands still while its devices move to others', faults: [freeze] },
  {
    name: 'device-cuts',
    about: 'a minority is cut off, which may hold the majority of a range',
    faults: [cut],
  },
  {
    name: 'device-statuses',
    about: 'devices move during short stalls and with slow disks',
    faults: [stalls, stalls, slowDisk, slowDisks],
  },
  {
    name: 'device-arrivals',
    about: 'new devices retain their first statuses with slow disks, stalls and cuts',
    faults: [slowDisk, slowDisks, stalls, cut, freeze],
    arrivals: 12,
  },
];

const DEVICES = 12;
const FAULTS_MS = 30_000;
const SERVED_MS = 15_000;
/** A will is put off if its node has sent the client away or kept its CONNECT waiting. Traffic settles only after that will. */
const TRUE_MS = STOP_GRACE_MS + SERVED_MS;
/** Late effects get this long to make a true state false again. */
const WATCHED_MS = 10_000;
/** A device may just have been told of a gap. */
const RECONNECT_MS = 3000;

export function playDevices(
  scenario: Scenario,
  { seed, hosts, forMs = FAULTS_MS }: RunSettings,
  follow?: (line: string) => void,
): Outcome {
  const random = new SeededRandom(seed).fork('settings');
  const world = new DeviceWorld(seed, hosts || random.pick([3, 5]), random.pick([LAN.delayMs, 15]), {
    deviceTopics: DEVICE_TOPICS,
    features: { queueQos0: random.chance(0.3) },
  });
  world.time.trace.follow = follow;
  return played(world.time, () => live(world.form(), scenario, forMs));
}

/** Plays faults one after the other for a time. */
function playFaults(world: DeviceWorld, faults: readonly Fault[], forMs: number): void {
  const { time, random } = world;
  const healMs = time.nowMs + forMs;
  while (healMs - time.nowMs > 1) {
    time.run(random.between(0, Math.min(5000, (healMs - time.nowMs) / 2)));
    const repair = random.pick(faults)(world);
    time.run(
      Math.min(random.pick([2000, 5000, 12_000, 25_000]) * random.between(0.8, 1.2), healMs - time.nowMs),
    );
    repair();
  }
}

function live(world: DeviceWorld, { faults, arrivals = 0 }: Scenario, forMs: number): readonly Figure[] {
  const { time, random } = world;
  const deviceAt = (at: number) => new Device(world, `${at}-${at % 2 ? 'kept' : 'clean'}`, at % 2 === 1);
  const devices = Array.from({ length: DEVICES }, (_, at) => deviceAt(at));
  if (random.chance(0.7)) world.split(SERVICE.SESSIONS, '4');
  if (random.chance(0.3)) world.split(SERVICE.RETAINED, 'state/6');
  world.until(() => unserved(devices, 0), SERVED_MS);
  for (const device of devices) {
    for (let moves = random.below(4); moves > 0; moves--)
      time.after(random.between(0, forMs), () => device.leave('moves'));
    if (random.chance(0.3)) time.after(random.between(0, forMs), () => device.die());
  }
  for (let left = arrivals; left > 0; left--)
    time.after(random.between(0, forMs), () => devices.push(deviceAt(devices.length)));
  const healMs = time.nowMs + forMs;
  playFaults(world, faults, forMs);
  const servedMs = world.until(() => unserved(devices, healMs), SERVED_MS);
  time.run(WATCHED_MS);
  const living = devices.filter(({ isDead }) => !isDead);
  world.until(() => untrue(world, living), RECONNECT_MS);
  world.until(() => untrue(world, devices), TRUE_MS);
  return [
    { what: 'connections', text: String(devices.reduce((sum, { connections }) => sum + connections, 0)) },
    { what: 'served after', text: `${(servedMs / 1000).toFixed(1)} s` },
  ];
}

function unserved(devices: readonly Device[], sinceMs: number): string | undefined {
  const device = devices.find(
    ({ isDead, isAnnounced, echoedMs }) => !isDead && (!isAnnounced || echoedMs <= sinceMs),
  );
  return device && `everybody is served: ${device.id} still waits`;
}

function untrue(world: DeviceWorld, devices: readonly Device[]): string | undefined {
  for (const { id, topic, isDead, connections, missing } of devices) {
    const isTrue = (state: string) =>
      isDead ? state.startsWith('offline') : state === `online ${connections}`;
    const wrong = world.retained(topic).find(state => !isTrue(state));
    if (wrong !== undefined)
      return `the retained state is true: ${id} is "${wrong}", and its connection ${connections} is ${isDead ? 'dead' : 'open'}`;
    if (!isDead && missing !== undefined)
      return `sessions lose nothing: ${id} lacks its echo of ${missing} ms`;
  }
  return undefined;
}
