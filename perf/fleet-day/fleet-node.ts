/**
 * A real node whose devices have no sockets, so that a fleet needs no descriptors. The node runs from a copy of a build,
 * in which each mqtt thread also passes the `Accept` of its listener to thread-fleet.ts.
 */
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { keysOfShape, type Shape } from '../shape.js';
import { freePort, startServer } from '../targets.js';
import { Volume } from '../volumes/volume.js';
import { Counts, type Order, onMessage, send } from './orders.js';

const ACCEPTOR_OF = '\tacceptorOf(access) {';
const PATCHED = `${ACCEPTOR_OF}
const accept = this.ownAcceptorOf(access);
offerDevices(accept, access.name);
return accept;
}
ownAcceptorOf(access) {`;
const TICKS_PER_SECOND = 100;

export interface FleetNodeOptions {
  /** The built checkout, and the folder of the bundle within it. */
  readonly root: string;
  readonly bundle: string;
  /** The compiled thread-fleet.ts. */
  readonly fleetFile: string;
  readonly shape: Shape;
  /** Further settings, each as KEY=VALUE. */
  readonly settings: readonly string[];
  /** True if the data lies on a `Volume`. */
  readonly hasVolume?: boolean;
}

/** The ports of the listeners for the devices' tenant and for another one. */
interface Ports {
  readonly own: number;
  readonly other: number;
}

export class FleetNode {
  readonly pid: number;
  readonly ports: Ports;
  readonly stop: () => Promise<void>;
  /** Resolves with the exit code, or with null after a signal. */
  readonly exited: Promise<number | null>;
  readonly directory: string;
  readonly volume: Volume | undefined;
  private readonly threads: readonly Socket[];

  private constructor(
    parts: Pick<FleetNode, 'pid' | 'ports' | 'stop' | 'exited' | 'volume'>,
    directory: string,
    threads: Socket[],
  ) {
    this.pid = parts.pid;
    this.ports = parts.ports;
    this.stop = parts.stop;
    this.exited = parts.exited;
    this.volume = parts.volume;
    this.directory = directory;
    this.threads = threads;
    for (const socket of threads) onMessage<Counts>(socket, counts => socket.emit('counts', counts));
  }

  /** Starts a new node, or one on the data of a node that has `ended`. */
  static async start(options: FleetNodeOptions, ended?: FleetNode): Promise<FleetNode> {
    const directory = ended?.directory ?? mkdtempSync(path.join(tmpdir(), 'shoalmq-fleet-day-'));
    if (ended === undefined) copyBuild(options, directory);
    const threads: Socket[] = [];
    const control: Server = createServer({ noDelay: true }, socket => threads.push(socket.unref()));
    await once(control.listen(0, '127.0.0.1').unref(), 'listening');
    const ports = { own: await freePort(), other: await freePort() };
    const volume = options.hasVolume ? new Volume(path.join(directory, 'data')) : undefined;
    const server = await startServer(directory, {
      command: process.execPath,
      args: [commandOf(options), 'start', ...argumentsOf(options, ports)],
      env: { ...volume?.env, FLEET_DAY_PORT: String((control.address() as AddressInfo).port) },
      awaits: [ports.own, ports.other],
    });
    while (threads.length < options.shape.mqtt) await once(control, 'connection');
    control.close();
    return new FleetNode({ ...server, ports, volume }, directory, threads);
  }

  /** Gives each mqtt thread an order. */
  order(orderFor: (thread: number) => Order): void {
    for (const [thread, socket] of this.threads.entries()) send(socket, orderFor(thread));
  }

  async count(): Promise<Counts> {
    if (this.threads.some(socket => socket.destroyed)) throw new Error(`a thread has ended:\n${this.log()}`);
    const responses = this.threads.map(socket => once(socket, 'counts'));
    this.order(() => ({ kind: 'count' }));
    const sum = new Counts();
    for (const [counts] of await Promise.all(responses))
      for (const key of Object.keys(sum) as (keyof Counts)[]) sum[key] += counts[key];
    return sum;
  }

  cpuSeconds(): number {
    const fields = readFileSync(`/proc/${this.pid}/stat`, 'utf8').split(') ')[1]!.split(' ');
    return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND;
  }

  anonymousBytes(): number {
    return 1024 * Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${this.pid}/status`, 'utf8'))![1]);
  }

  log(): string {
    return readFileSync(path.join(this.directory, 'log'), 'utf8');
  }
}

/** The checkout may be of an earlier release, whose source has no folders for the layers. */
function commandOf({ root, bundle }: FleetNodeOptions): string {
  const command = path.join(bundle, 'src/program/cli/cli.js');
  return existsSync(path.join(root, command)) ? command : path.join(bundle, 'src/cli/cli.js');
}

function copyBuild({ root, bundle, fleetFile }: FleetNodeOptions, directory: string): void {
  const copy = path.join(directory, bundle);
  for (const name of [bundle, 'package.json'])
    cpSync(path.join(root, name), path.join(directory, name), { recursive: true });
  symlinkSync(path.join(root, 'node_modules'), path.join(directory, 'node_modules'));
  const head = `import { offerDevices } from '${pathToFileURL(fleetFile)}';`;
  let isPatched = false;
  for (const name of readdirSync(copy, { recursive: true, encoding: 'utf8' })) {
    if (!name.endsWith('.js')) continue;
    const file = path.join(copy, name);
    // A build for tests names its workers by absolute paths.
    const text = readFileSync(file, 'utf8').replaceAll(path.join(root, bundle), copy);
    const hasAcceptor = text.includes(ACCEPTOR_OF);
    writeFileSync(file, hasAcceptor ? head + text.replace(ACCEPTOR_OF, PATCHED) : text);
    isPatched ||= hasAcceptor;
  }
  if (!isPatched) throw new Error(`No file in ${copy} has the method acceptorOf.`);
}

function argumentsOf({ shape, settings }: FleetNodeOptions, ports: Ports): string[] {
  const keys = {
    ...keysOfShape(shape),
    'threads.pin': 'off',
    'node.dataDir': 'data',
    'admin.port': 0,
    'metrics.port': 0,
    'listeners.tcp.port': ports.own,
    'listeners.ws.enabled': false,
    'listeners.other.kind': 'tcp',
    'listeners.other.port': ports.other,
    'listeners.other.tenant': 'other',
    'limits.connectRatePerSecondMax': 1_000_000,
  };
  return [...Object.entries(keys).map(entry => entry.join('=')), ...settings].flatMap(one => ['--set', one]);
}
