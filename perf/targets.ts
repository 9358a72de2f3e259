import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { connect, createServer } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { makeCertificate } from './certificate.js';
import { configureFlashMq, type FlashMqListener } from './flashmq.js';
import { hasTls, hasWebSocket, serverOf, type TargetName, type Transport } from './scenarios.js';
import { openSecurity } from './secured.js';
import { CHOSEN_SHAPE, keysOfShape, type Shape, spreadLoadSessions } from './shape.js';

/** The project's directory, seen from dist/perf. */
export const ROOT = path.resolve(import.meta.dirname, '..', '..');
const NATIVE = path.join(ROOT, 'native-bench', 'build');
export const LOAD = path.join(NATIVE, 'load');
export const FLOOR = path.join(NATIVE, 'floor');

const START_TIMEOUT_MS = 60_000;
const STOP_TIMEOUT_MS = 10_000;

/** A server under measurement; `stop` ends it and removes its directory. */
export interface Running {
  readonly pids: readonly number[];
  /** The TCP port of each node. */
  readonly tcpPorts: readonly number[];
  /** The port of each node for the variant's transport. */
  readonly ports: readonly number[];
  /** The arguments with which the load generator logs in. */
  readonly loadArguments: readonly string[];
  /** Returns the metrics of a single node of ShoalMQ. */
  metrics?(): Promise<string>;
  stop(): Promise<void>;
}

/** A broker that somebody else has started. It serves all rounds, so a long warm-up is needed only once. */
export interface RunningBroker {
  readonly version: string | undefined;
  /** The arguments with which the load generator finds the broker and its processes. */
  readonly load: readonly string[];
}

interface Ports {
  readonly tcp: number;
  readonly tls: number;
  readonly ws: number;
  readonly wss: number;
  readonly metrics: number;
}

export interface Launch {
  readonly command: string;
  readonly args: readonly string[];
  /** The further variables of its environment. */
  readonly env?: Readonly<Record<string, string>>;
  /** Ports that must accept before the server counts as started. */
  readonly awaits: readonly number[];
}

/** The way in which a target is started. */
export interface Variant {
  /** True if ShoalMQ gets the settings of secured.ts. */
  readonly isSecured?: boolean;
  /** The built checkout that runs; by default this one. */
  readonly root?: string | undefined;
  /** The transport of the load; by default TCP. */
  readonly transport?: Transport;
  /** The lines of ShoalMQ's ACL file. */
  readonly rules?: readonly string[] | undefined;
  /** The path of FlashMQ's binary. */
  readonly flashmq?: string | undefined;
  /** True if FlashMQ sends small packets at once. As shipped, it leaves Nagle's algorithm on. */
  readonly noDelay?: boolean;
  /** The path of NATS's server. */
  readonly nats?: string | undefined;
  /** The broker of the target `running`. */
  readonly running?: RunningBroker | undefined;
  /** The host whose threads the server gets; by default that of `SHOALMQ_CORES`, or this one. */
  readonly shape?: Shape | undefined;
  /** False if the load has no persistent sessions, which then need not be spread over the stores. */
  readonly spreadsSessions?: boolean;
}

export type StartedTarget = Exclude<TargetName, 'running'>;

type Launcher = (directory: string, ports: Ports, variant: Variant) => Launch;

/** Returns the settings that open a listener of ShoalMQ. A certificate is made in `directory` if it needs one. */
export function listenerSettings(transport: Transport, port: number, directory: string): string[] {
  const keys = { enabled: true, port, ...(hasTls(transport) ? makeCertificate(directory) : {}) };
  return Object.entries(keys).map(([key, value]) => `listeners.${transport}.${key}=${value}`);
}

function launchShoalMq(directory: string, ports: Ports, variant: Variant): Launch {
  const { root = ROOT, rules, transport = 'tcp', shape } = variant;
  const settings = [
    ...Object.entries(shape === undefined ? {} : keysOfShape(shape)).map(entry => entry.join('=')),
    'admin.port=0',
    `listeners.tcp.port=${ports.tcp}`,
    `listeners.ws.port=${ports.ws}`,
    `metrics.port=${ports.metrics}`,
    `node.dataDir=${path.join(directory, 'data')}`,
  ];
  if (hasTls(transport)) settings.push(...listenerSettings(transport, ports[transport], directory));
  if (rules !== undefined) {
    const file = path.join(directory, 'acl');
    writeFileSync(file, `${rules.join('\n')}\n`);
    settings.push(`auth.aclFile=${file}`);
  }
  return {
    command: process.execPath,
    args: [path.join(root, 'dist', 'cli.js'), 'start', ...settings.flatMap(s => ['--set', s])],
    awaits: [ports.tcp, ports.ws],
  };
}

function launchMosquitto(directory: string, ports: Ports, { transport = 'tcp' }: Variant): Launch {
  const file = path.join(directory, 'mosquitto.conf');
  // All else is Debian's default; a queue of 1,000 would drop messages of the QoS 1 rows.
  const lines = [
    'allow_anonymous true',
    'max_queued_messages 0',
    `listener ${ports.tcp} 127.0.0.1`,
    `listener ${ports.ws} 127.0.0.1`,
    'protocol websockets',
  ];
  if (hasTls(transport)) {
    const { certFile, keyFile } = makeCertificate(directory);
    // Started by root, mosquitto would change to a user who cannot read the key.
    lines.push(
      `user ${os.userInfo().username}`,
      `listener ${ports[transport]} 127.0.0.1`,
      `protocol ${hasWebSocket(transport) ? 'websockets' : 'mqtt'}`,
      `certfile ${certFile}`,
      `keyfile ${keyFile}`,
    );
  }
  writeFileSync(file, `${lines.join('\n')}\n`);
  return { command: 'mosquitto', args: ['-c', file], awaits: [ports.tcp, ports.ws] };
}

function flashMqLauncher(hasOneThread: boolean): Launcher {
  return (directory, ports, { flashmq, noDelay = false, transport = 'tcp', shape = CHOSEN_SHAPE }) => {
    const listener: FlashMqListener = {
      protocol: hasWebSocket(transport) ? 'websockets' : 'mqtt',
      port: ports[transport],
      noDelay,
      certificate: hasTls(transport) ? makeCertificate(directory) : undefined,
    };
    return {
      command: flashmq!,
      args: configureFlashMq(directory, hasOneThread ? 1 : shape?.mqtt, listener),
      awaits: [listener.port],
    };
  };
}

/** NATS keeps MQTT sessions in JetStream's files. By default it acknowledges a message before it flushes them. */
function natsLauncher(flushes: boolean): Launcher {
  return (directory, ports, { nats }) => {
    const file = path.join(directory, 'nats.conf');
    const lines = [
      'server_name: perf',
      `listen: 127.0.0.1:${ports.ws}`,
      `jetstream { store_dir: ${JSON.stringify(directory)}${flushes ? ', sync_interval: always' : ''} }`,
      // By default a subscription has 1,024 messages in flight. A filter that ends with # takes this number twice, of 65,535.
      `mqtt { listen: 127.0.0.1:${ports.tcp}, max_ack_pending: 32767`,
      // By default it gives up if loading a subscription's retained messages takes five seconds.
      'js_api_timeout: "2m" }',
    ];
    writeFileSync(file, `${lines.join('\n')}\n`);
    return { command: nats!, args: ['--config', file], awaits: [ports.tcp] };
  };
}

function launchFloor(_directory: string, ports: Ports): Launch {
  return {
    command: FLOOR,
    args: ['--port', String(ports.tcp)],
    awaits: [ports.tcp],
  };
}

const LAUNCHERS: Readonly<Record<StartedTarget, Launcher>> = {
  shoalmq: launchShoalMq,
  other: launchShoalMq,
  mosquitto: launchMosquitto,
  flashmq: flashMqLauncher(false),
  'flashmq-1': flashMqLauncher(true),
  nats: natsLauncher(false),
  'nats-fsync': natsLauncher(true),
  floor: launchFloor,
};

/** Bundles the broker, unless that has been done since it was last compiled. */
export function bundleBroker(): void {
  const changedMs = (file: string) =>
    statSync(path.join(ROOT, 'dist', file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (changedMs('cli.js') < changedMs('.tsbuildinfo'))
    execFileSync(process.execPath, ['src/program/node/bundle.js'], { cwd: ROOT, stdio: 'inherit' });
}

/** Builds the load generator and the floor; throws with the compiler's words when that fails. */
export function buildNative(): void {
  const made = spawnSync('make', ['-s', '-C', path.join(ROOT, 'native-bench')], { encoding: 'utf8' });
  if (made.status !== 0)
    throw new Error(
      `make -C native-bench failed. It needs gcc and OpenSSL's headers (libssl-dev):\n${made.error ?? made.stderr}`,
    );
}

/** A one-line version, or undefined when the target is not there to be measured. */
export function targetVersion(
  name: TargetName,
  { root = ROOT, flashmq, nats, running }: Variant = {},
): string | undefined {
  if (name === 'running') return running?.version;
  if (serverOf(name) === 'flashmq')
    return flashmq && /Version (\S+)/.exec(execFileSync(flashmq, ['--version'], { encoding: 'utf8' }))?.[1];
  if (serverOf(name) === 'nats')
    return nats && /v(\S+)$/m.exec(execFileSync(nats, ['--version'], { encoding: 'utf8' }))?.[1];
  if (name === 'floor') return existsSync(FLOOR) ? 'native-bench' : undefined;
  if (name === 'mosquitto') {
    const help = spawnSync('mosquitto', ['-h'], { encoding: 'utf8' });
    return help.error === undefined ? /version (\S+)/.exec(help.stdout)?.[1] : undefined;
  }
  const entry = path.join(root, 'dist', 'cli.js');
  if (!existsSync(entry)) return undefined;
  return execFileSync(process.execPath, [entry, 'version'], { encoding: 'utf8' }).trim().split('\n')[0];
}

/**
 * These ports lie above those that `fetch` refuses. They lie below those that the kernel gives to connections, one of
 * which could take a port before its server starts.
 */
const PORTS = { first: 6700, count: 1200 } as const;
let nextPort = Math.floor(Math.random() * PORTS.count);

export async function freePort(): Promise<number> {
  for (let left = PORTS.count; left > 0; left--) {
    const port = PORTS.first + (nextPort++ % PORTS.count);
    const server = createServer();
    const isFree = await new Promise<boolean>(resolve =>
      server.once('error', () => resolve(false)).listen(port, '127.0.0.1', () => resolve(true)),
    );
    if (isFree) return new Promise(resolve => server.close(() => resolve(port)));
  }
  throw new Error('no free port');
}

export function accepts(port: number): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect(port, '127.0.0.1');
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', () => resolve(false));
  });
}

async function sleep(ms: number): Promise<void> {
  await new Promise(resolve => setTimeout(resolve, ms));
}

function ended(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

async function stop(child: ChildProcess, directory: string): Promise<void> {
  if (!ended(child)) {
    const exit = new Promise(resolve => child.once('exit', resolve));
    child.kill('SIGTERM');
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS);
    await exit;
    clearTimeout(timer);
  }
  rmSync(directory, { recursive: true, force: true });
}

/** Starts a server in `directory`, and waits until it accepts connections. `stop` also removes the directory. */
export async function startServer(
  directory: string,
  launch: Launch,
): Promise<{ pid: number; exited: Promise<number | null>; stop(): Promise<void> }> {
  const logFile = path.join(directory, 'log');
  const log = openSync(logFile, 'w');
  const env = { ...process.env, ...launch.env };
  const child = spawn(launch.command, launch.args, { cwd: directory, env, stdio: ['ignore', log, log] });
  closeSync(log);
  const kill = () => child.kill('SIGKILL');
  process.once('exit', kill);
  child.once('exit', () => process.off('exit', kill));
  const exited = new Promise<number | null>(resolve => child.once('exit', resolve));
  const failure = new Promise<never>((_, reject) => child.once('error', reject));
  failure.catch(() => undefined);
  const deadline = Date.now() + START_TIMEOUT_MS;
  for (const port of launch.awaits) {
    while (!(await Promise.race([accepts(port), failure]))) {
      if (ended(child) || Date.now() > deadline) {
        const words = readFileSync(logFile, 'utf8').trim().slice(-2000);
        await stop(child, directory);
        throw new Error(`the server did not start:\n${words}`);
      }
      await sleep(50);
    }
  }
  return { pid: child.pid!, exited, stop: () => stop(child, directory) };
}

/** Starts a target on free ports with a directory of its own. */
export async function startTarget(name: StartedTarget, variant: Variant = {}): Promise<Running> {
  const directory = mkdtempSync(path.join(os.tmpdir(), `shoalmq-perf-${name}-`));
  const ports = {
    tcp: await freePort(),
    tls: await freePort(),
    ws: await freePort(),
    wss: await freePort(),
    metrics: await freePort(),
  };
  const launch = LAUNCHERS[name](directory, ports, variant);
  const security =
    variant.isSecured && serverOf(name) === 'shoalmq' ? await openSecurity(directory) : undefined;
  const args = [...launch.args, ...(security?.settings.flatMap(entry => ['--set', entry]) ?? [])];
  const port = ports[variant.transport ?? 'tcp'];
  const server = await startServer(directory, { ...launch, args, awaits: [...launch.awaits, port] }).catch(
    error => {
      security?.close();
      throw error;
    },
  );
  const { shape = CHOSEN_SHAPE, spreadsSessions = true } = variant;
  const isOwn = serverOf(name) === 'shoalmq';
  if (isOwn && shape !== undefined && spreadsSessions)
    await spreadLoadSessions(path.join(directory, 'data'), shape);
  const metrics = async () => (await fetch(`http://127.0.0.1:${ports.metrics}/metrics`)).text();
  return {
    ...(isOwn ? { metrics } : {}),
    pids: [server.pid],
    tcpPorts: [ports.tcp],
    ports: [port],
    loadArguments: security?.loadArguments ?? [],
    stop: () => server.stop().finally(() => security?.close()),
  };
}
