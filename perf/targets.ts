import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import type { TargetName } from './scenarios.js';
import { openSecurity } from './secured.js';

/** The project's directory, seen from dist/perf. */
export const ROOT = path.resolve(import.meta.dirname, '..', '..');
const NATIVE = path.join(ROOT, 'native-bench', 'build');
export const LOAD = path.join(NATIVE, 'load');
export const FLOOR = path.join(NATIVE, 'floor');

const START_TIMEOUT_MS = 20_000;
const STOP_TIMEOUT_MS = 10_000;

/** A server under measurement; `stop` ends it and removes its directory. */
export interface Running {
  readonly pids: readonly number[];
  readonly tcpPort: number;
  readonly wsPort: number;
  /** The TCP ports of the other nodes of a cluster. */
  readonly otherPorts: readonly number[];
  /** The arguments with which the load generator logs in. */
  readonly loadArguments: readonly string[];
  stop(): Promise<void>;
}

interface Ports {
  readonly tcp: number;
  readonly ws: number;
  readonly metrics: number;
}

export interface Launch {
  readonly command: string;
  readonly args: readonly string[];
  /** Ports that must accept before the server counts as started. */
  readonly awaits: readonly number[];
}

/** The way in which a target is started. */
export interface Variant {
  /** True if ShoalMQ gets the settings of secured.ts. */
  readonly isSecured?: boolean;
  /** The built checkout that runs; by default this one. */
  readonly root?: string;
  /** The lines of ShoalMQ's ACL file. */
  readonly rules?: readonly string[] | undefined;
  /** The path of FlashMQ's binary. */
  readonly flashmq?: string | undefined;
}

function launchShoalMq(directory: string, ports: Ports, { root = ROOT, rules }: Variant): Launch {
  const settings = [
    `listeners.tcp.port=${ports.tcp}`,
    `listeners.ws.port=${ports.ws}`,
    `metrics.port=${ports.metrics}`,
    `node.dataDir=${path.join(directory, 'data')}`,
  ];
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

function launchMosquitto(directory: string, ports: Ports): Launch {
  const file = path.join(directory, 'mosquitto.conf');
  // All else is Debian's default; a queue of 1,000 would drop messages of the QoS 1 rows.
  const lines = [
    'allow_anonymous true',
    'max_queued_messages 0',
    `listener ${ports.tcp} 127.0.0.1`,
    `listener ${ports.ws} 127.0.0.1`,
    'protocol websockets',
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  return { command: 'mosquitto', args: ['-c', file], awaits: [ports.tcp, ports.ws] };
}

function launchFlashMq(directory: string, ports: Ports, { flashmq }: Variant): Launch {
  const file = path.join(directory, 'flashmq.conf');
  const listener = (protocol: string, port: number) =>
    `listen {\nprotocol ${protocol}\ninet_protocol ip4\ninet4_bind_address 127.0.0.1\nport ${port}\n}`;
  // All else is FlashMQ's default, which includes a thread for each core. It drops QoS 1 messages beyond 512 in flight.
  const lines = [
    'allow_anonymous true',
    'max_qos_msg_pending_per_client 65535',
    listener('mqtt', ports.tcp),
    listener('websockets', ports.ws),
  ];
  writeFileSync(file, `${lines.join('\n')}\n`);
  return { command: flashmq!, args: ['--config-file', file], awaits: [ports.tcp, ports.ws] };
}

function launchFloor(_directory: string, ports: Ports): Launch {
  return {
    command: FLOOR,
    args: ['--port', String(ports.tcp)],
    awaits: [ports.tcp],
  };
}

const LAUNCHERS: Readonly<Record<TargetName, (directory: string, ports: Ports, variant: Variant) => Launch>> =
  {
    shoalmq: launchShoalMq,
    mosquitto: launchMosquitto,
    flashmq: launchFlashMq,
    floor: launchFloor,
  };

/** Builds the load generator and the floor; throws with the compiler's words when that fails. */
export function buildNative(): void {
  const made = spawnSync('make', ['-s', '-C', path.join(ROOT, 'native-bench')], { encoding: 'utf8' });
  if (made.status !== 0)
    throw new Error(
      `make -C native-bench failed. It needs gcc and OpenSSL's headers (libssl-dev):\n${made.error ?? made.stderr}`,
    );
}

/** A one-line version, or undefined when the target is not there to be measured. */
export function targetVersion(name: TargetName, { root = ROOT, flashmq }: Variant = {}): string | undefined {
  if (name === 'flashmq')
    return flashmq && /Version (\S+)/.exec(execFileSync(flashmq, ['--version'], { encoding: 'utf8' }))?.[1];
  if (name === 'floor') return existsSync(FLOOR) ? 'native-bench' : undefined;
  if (name === 'mosquitto') {
    const help = spawnSync('mosquitto', ['-h'], { encoding: 'utf8' });
    return help.error === undefined ? /version (\S+)/.exec(help.stdout)?.[1] : undefined;
  }
  const entry = path.join(root, 'dist', 'cli.js');
  if (!existsSync(entry)) return undefined;
  return execFileSync(process.execPath, [entry, 'version'], { encoding: 'utf8' }).trim().split('\n')[0];
}

export async function freePort(): Promise<number> {
  const server = createServer();
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen(0, '127.0.0.1', resolve);
  });
  const address = server.address();
  await new Promise(resolve => server.close(resolve));
  if (address === null || typeof address === 'string') throw new Error('no free port');
  return address.port;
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
): Promise<{ pid: number; stop(): Promise<void> }> {
  const logFile = path.join(directory, 'log');
  const log = openSync(logFile, 'w');
  const child = spawn(launch.command, launch.args, { cwd: directory, stdio: ['ignore', log, log] });
  closeSync(log);
  const kill = () => child.kill('SIGKILL');
  process.once('exit', kill);
  child.once('exit', () => process.off('exit', kill));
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
  return { pid: child.pid!, stop: () => stop(child, directory) };
}

/** Starts a target on free ports with a directory of its own. */
export async function startTarget(name: TargetName, variant: Variant = {}): Promise<Running> {
  const directory = mkdtempSync(path.join(os.tmpdir(), `shoalmq-perf-${name}-`));
  const ports = { tcp: await freePort(), ws: await freePort(), metrics: await freePort() };
  const launch = LAUNCHERS[name](directory, ports, variant);
  const security = variant.isSecured && name === 'shoalmq' ? await openSecurity(directory) : undefined;
  const args = [...launch.args, ...(security?.settings.flatMap(entry => ['--set', entry]) ?? [])];
  const server = await startServer(directory, { ...launch, args }).catch(error => {
    security?.close();
    throw error;
  });
  return {
    pids: [server.pid],
    tcpPort: ports.tcp,
    wsPort: ports.ws,
    otherPorts: [],
    loadArguments: security?.loadArguments ?? [],
    stop: () => server.stop().finally(() => security?.close()),
  };
}
