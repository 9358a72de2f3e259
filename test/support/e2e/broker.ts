/**
 * Runs a broker process for tests, with its own data directory and its own ports on 127.0.0.1. Its log is printed when a
 * test fails. The broker is the one built into `dist/`. With `E2E_PEER=mosquitto` it is Debian's mosquitto, which helps to
 * tell a fault in a test from a fault in ShoalMQ.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect } from 'vitest';
import { NODE_FLAGS } from '../node-flags.js';
import { HAS_PROC, IS_POSIX } from '../requirements.js';
import { withSourceFrames } from '../source-frames.js';
import { tinyCommand } from '../tiny/command.js';
import { type Certificates, makeCertificates, removeCertificates } from './certificates.js';
import { cutAllClients, sleep } from './client/client.js';
import type { Target, Transport } from './client/wire.js';
import { DEADLINE_MS, eventually } from './deadline.js';
import { mosquittoConfig } from './peer-mosquitto.js';
import { CHOSEN_SHAPE, keysOfShape, type Shape, spreadTestSessions } from './shapes.js';

export type Settings = Readonly<Record<string, string | number | boolean>>;

export interface BrokerOptions {
  /** Configuration keys as for `--set`. */
  readonly set?: Settings;
  /** The host whose threads the broker gets, unless `set` has a number of threads; by default that of `SHOALMQ_CORES`. */
  readonly shape?: Shape | undefined;
  /** Listeners to open; TCP only by default. */
  readonly transports?: readonly Transport[];
  /** Limit of open files for the process. */
  readonly openFilesMax?: number;
  /** The words that precede the command, such as those that enter a control group. */
  readonly launcher?: readonly string[];
  /** Environment variables in addition to those of the test process. `SHOALMQ_TINY` selects a tiny build. */
  readonly env?: Readonly<Record<string, string>>;
  /** The tests provoke errors, so `useBroker` accepts them in the log. */
  readonly logsErrors?: boolean;
}

export const PEER = process.env.E2E_PEER ?? 'shoalmq';

const CLI = resolve(process.env.SHOALMQ_CLI ?? 'dist/cli.js');
const START_ATTEMPTS = 4;
const LOG_LINES_MAX = 300;
/** libuv starts the threads of its pool on first use, and each may open a descriptor or two. */
const LAZY_THREADS = 4;
const LAZY_FILES = 8;
/** A busy store adds segments to its redo log, and keeps them for reuse. A deleted one does not match. */
const LOG_SEGMENT = /\/redo\.\d+$/;
/**
 * A store's two buffers hold at most 7.5 segments of records each (kv/io/write-policy.ts). A segment may end with an eighth
 * unused, so each buffer takes up to nine, and one more that it has just begun.
 */
const STORE_SEGMENTS_MAX = 20;
const PORT_FIRST = 10_000;
const PORT_LAST = 32_000;
const SLICE_PORTS = 100;

/** Returns whether the port was free. With `keep`, holds the port until this process ends, without delaying its end. */
function listenOnce(port: number, keep = false): Promise<boolean> {
  return new Promise(done => {
    const server = net.createServer();
    server.once('error', () => done(false));
    server.listen(port, '127.0.0.1', () => {
      if (!keep) server.close(() => done(true));
      else done(server.unref().listening);
    });
  });
}

const claimed: Promise<number>[] = [];
let sliceCount = 1;
let taken = 0;

/** Reserves a slice of ports for this process by listening on its first port, and returns that port. */
async function claimSlice(): Promise<number> {
  const slices = (PORT_LAST - PORT_FIRST) / SLICE_PORTS;
  const start = process.pid % slices;
  for (let i = 0; i < slices; i++) {
    const first = PORT_FIRST + ((start + i) % slices) * SLICE_PORTS;
    if (await listenOnce(first, true)) return first;
  }
  throw new Error('no free slice of ports found');
}

/** Lets `freePort` go through more slices before it repeats a port. A file that runs dozens of nodes at once needs that. */
export function usePortSlices(count: number): void {
  sliceCount = count;
}

/** Returns a free port that no other test process is given. It lies below the range for outgoing connections. */
export async function freePort(): Promise<number> {
  for (let attempt = 1; attempt < SLICE_PORTS; attempt++) {
    const turn = taken++;
    const slice = Math.floor(turn / (SLICE_PORTS - 1)) % sliceCount;
    claimed[slice] ??= claimSlice();
    const port = (await claimed[slice]) + 1 + (turn % (SLICE_PORTS - 1));
    if (await listenOnce(port)) return port;
  }
  throw new Error('no free port found');
}

/** GET on 127.0.0.1. */
export function get(port: number, path: string): Promise<{ status: number; type: string; body: string }> {
  return new Promise((done, fail) => {
    const request = http.get(
      { host: '127.0.0.1', port, path, agent: false, timeout: DEADLINE_MS },
      response => {
        const parts: Buffer[] = [];
        response.on('data', part => parts.push(part));
        response.on('end', () =>
          done({
            status: response.statusCode ?? 0,
            type: response.headers['content-type'] ?? '',
            body: Buffer.concat(parts).toString(),
          }),
        );
      },
    );
    request.on('error', fail);
    request.on('timeout', () => request.destroy(new Error(`no answer from ${path}`)));
  });
}

/** Tests bring their own authorities, and loading further ones costs a start of Node.js 0.15 s of CPU. */
function environment(extra: BrokerOptions['env'] = {}): NodeJS.ProcessEnv {
  return { ...process.env, NODE_EXTRA_CA_CERTS: undefined, ...extra };
}

export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

/** How a node ends after `stop`. */
export const STOPPED: Exit = IS_POSIX ? { code: 0, signal: null } : { code: null, signal: 'SIGTERM' };

export class Broker implements Target {
  readonly host = '127.0.0.1';
  ports: Partial<Record<Transport, number>> = {};
  metricsPort = 0;
  ca = '';
  certificates!: Certificates;
  dataDir = '';
  /** Runs before the first start, when the certificates exist. It may fill the data directory. */
  prepare: (dataDir: string) => void = () => undefined;
  /** The program to start. Upgrade tests point it at another release. */
  cli = CLI;
  /** A start has ended when this path answers 200. */
  probe = '/readyz';
  process: ChildProcess | undefined;
  /** The sockets, files and threads of the process when it became ready. */
  private atStart: Resources | undefined;
  exited: Promise<Exit> | undefined;
  readonly options: BrokerOptions;
  /** Settings that override `options.set` from the next start on. */
  changed: Settings = {};
  private lines: string[] = [];

  constructor(options: BrokerOptions = {}) {
    this.options = options;
  }

  /** Chooses ports, directory and certificates, then starts. */
  async start(): Promise<void> {
    const transports = this.options.transports ?? ['tcp'];
    this.dataDir = mkdtempSync(join(tmpdir(), 'shoalmq-e2e-'));
    if (transports.includes('tls') || transports.includes('wss')) {
      this.certificates = makeCertificates();
      this.ca = this.certificates.ca;
    }
    if (this.cli === CLI && environment(this.options.env).SHOALMQ_TINY) this.cli = await tinyCommand();
    this.prepare(join(this.dataDir, 'data'));
    for (let attempt = 1; ; attempt++) {
      for (const transport of transports) this.ports[transport] = await freePort();
      this.metricsPort = await freePort();
      try {
        await this.launch();
        return await this.spreadSessions();
      } catch (error) {
        // Another program may have taken a port since it was chosen.
        if (attempt === START_ATTEMPTS || !String(error).includes('SHOAL_LISTEN_IN_USE')) throw error;
      }
    }
  }

  private get shape(): Shape | undefined {
    const { set = {}, shape = CHOSEN_SHAPE } = this.options;
    return 'threads.mqtt' in set || 'threads.apply' in set ? undefined : shape;
  }

  /** The sessions of a cluster are spread by `useCluster`, and a node in memory has only one store. */
  private async spreadSessions(): Promise<void> {
    const settings = this.settings();
    const hasStores = settings['storage.kind'] !== 'memory' && settings['services.inbox.enabled'] !== false;
    if (this.shape === undefined || this.shape.stores === 1 || !hasStores) return;
    if (PEER !== 'shoalmq' || 'cluster.seeds' in settings) return;
    await spreadTestSessions(String(settings['node.dataDir']), this.shape.stores);
    this.atStart = resourcesOf(this.process!.pid!);
  }

  /** Returns the configuration keys that the next start gets. */
  settings(): Settings {
    const set: Record<string, string | number | boolean> = {
      'node.dataDir': join(this.dataDir, 'data'),
      'metrics.port': this.metricsPort,
      'log.format': 'json',
      // Brokers of several suites run at once.
      'threads.pin': 'off',
      ...(this.shape === undefined ? {} : { ...keysOfShape(this.shape), 'admin.port': 0 }),
    };
    for (const transport of ['tcp', 'tls', 'ws', 'wss'] as const) {
      const port = this.ports[transport];
      set[`listeners.${transport}.enabled`] = port !== undefined;
      if (port === undefined) continue;
      set[`listeners.${transport}.port`] = port;
      if (transport !== 'tls' && transport !== 'wss') continue;
      set[`listeners.${transport}.certFile`] = this.certificates.certFile;
      set[`listeners.${transport}.keyFile`] = this.certificates.keyFile;
      set[`listeners.${transport}.caFile`] = this.certificates.caFile;
    }
    return { ...set, ...this.options.set, ...this.changed };
  }

  /** Returns the settings as arguments of `shoalmq start`, with some replaced. */
  startArguments(replaced: Settings = {}): string[] {
    const settings = { ...this.settings(), ...replaced };
    return ['start', ...Object.entries(settings).flatMap(([key, value]) => ['--set', `${key}=${value}`])];
  }

  private command(): [string, string[]] {
    const settings = this.settings();
    if (PEER === 'mosquitto') {
      const file = join(this.dataDir, 'mosquitto.conf');
      mkdirSync(join(this.dataDir, 'data'), { recursive: true });
      writeFileSync(file, mosquittoConfig(settings));
      return ['/usr/sbin/mosquitto', ['-c', file]];
    }
    const { openFilesMax, launcher = [] } = this.options;
    const started = [...launcher, process.execPath, ...NODE_FLAGS, this.cli, ...this.startArguments()];
    if (openFilesMax === undefined) return [started[0]!, started.slice(1)];
    return ['/bin/sh', ['-c', `ulimit -n ${openFilesMax} && exec "$@"`, 'sh', ...started]];
  }

  /** Starts the process on the directory and the ports that are chosen already. */
  async launch(): Promise<void> {
    const [file, args] = this.command();
    const child = spawn(file, args, {
      stdio: ['ignore', 'pipe', 'pipe'],
      env: environment(this.options.env),
    });
    this.process = child;
    this.exited = new Promise(done => child.once('close', (code, signal) => done({ code, signal })));
    this.exited.then(exit => {
      if (this.process === child) this.process = undefined;
      this.keep(`[exit code ${exit.code}, signal ${exit.signal}]`);
    });
    child.stdout!.on('data', (bytes: Buffer) => this.keep(bytes.toString()));
    child.stderr!.on('data', (bytes: Buffer) => this.keep(bytes.toString()));
    await this.ready(child);
    this.atStart = resourcesOf(child.pid!);
  }

  private async ready(child: ChildProcess): Promise<void> {
    const deadline = Date.now() + DEADLINE_MS;
    while (Date.now() < deadline) {
      if (child.exitCode !== null || child.signalCode !== null) break;
      if (await this.isReady()) return;
      await sleep(50);
    }
    const why = await get(this.metricsPort, '/readyz').then(
      ({ body }) => body.trim(),
      () => 'no answer',
    );
    child.kill('SIGKILL');
    await this.exited;
    throw new Error(`the broker did not become ready (${why}):\n${this.log()}`);
  }

  private async isReady(): Promise<boolean> {
    if (PEER === 'mosquitto') {
      return new Promise(done => {
        const socket = net.connect(this.ports.tcp ?? 0, this.host);
        socket.once('connect', () => socket.destroy()).once('error', () => done(false));
        socket.once('close', hadError => done(!hadError));
      });
    }
    return get(this.metricsPort, this.probe).then(
      answer => answer.status === 200,
      () => false,
    );
  }

  private keep(text: string): void {
    for (const line of text.split('\n')) if (line !== '') this.lines.push(line);
    if (this.lines.length > LOG_LINES_MAX) this.lines = this.lines.slice(-LOG_LINES_MAX);
  }

  /** Returns the sum of a metric's samples whose labels match, over all threads. */
  async metric(name: string, labels = /(?:)/): Promise<number> {
    const { body } = await get(this.metricsPort, '/metrics');
    let sum = 0;
    for (const [, found, value] of body.matchAll(new RegExp(`^${name}(\\{.*\\})? (\\S+)$`, 'gm')))
      if (labels.test(found ?? '')) sum += Number(value);
    return sum;
  }

  log(): string {
    return this.lines.map(line => `  | ${withSourceFrames(line)}`).join('\n');
  }

  clearLog(): void {
    this.lines = [];
  }

  /**
   * Waits until the broker has released all resources of its clients, which must be gone: it has no connection, no online
   * session, and no more sockets, files and threads than when it became ready.
   */
  async expectCalm(): Promise<void> {
    const { process: child, atStart } = this;
    if (child === undefined || atStart === undefined || PEER !== 'shoalmq') return;
    const excess = async () => {
      const now = resourcesOf(child.pid!);
      return {
        connections: await this.metric('shoalmq_connections'),
        sessions: await this.metric('shoalmq_sessions', /kind="(transient|persistent_online)"/),
        sockets: Math.max(0, now.sockets - atStart.sockets),
        files: Math.max(0, now.files - atStart.files - LAZY_FILES),
        segments: Math.max(0, now.segments - STORE_SEGMENTS_MAX),
        threads: Math.max(0, now.threads - atStart.threads - LAZY_THREADS),
      };
    };
    const nothing = { connections: 0, sessions: 0, sockets: 0, files: 0, segments: 0, threads: 0 };
    await eventually(async () =>
      expect(await excess(), 'left in the broker without clients').toEqual(nothing),
    );
  }

  /** Sends SIGTERM and returns how the process ended. Kills it at the deadline. */
  async stop(): Promise<Exit> {
    const child = this.process;
    if (child === undefined) return STOPPED;
    child.kill('SIGTERM');
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    const exit = await this.exited!;
    clearTimeout(guard);
    return exit;
  }

  /** Kills the process with SIGKILL. */
  async kill9(): Promise<void> {
    this.process?.kill('SIGKILL');
    await this.exited;
  }

  /** Stops the broker in order and starts it on the same directory and ports. */
  async restart(): Promise<void> {
    const exit = await this.stop();
    if (exit.code !== 0) throw new Error(`stop ended with ${exit.code} ${exit.signal}:\n${this.log()}`);
    await this.launch();
  }

  /** Removes the data directory and the certificates, unless `E2E_KEEP` is set. */
  removeFiles(): void {
    if (process.env.E2E_KEEP !== undefined) return;
    if (this.dataDir !== '') rmSync(this.dataDir, { recursive: true, force: true });
    if (this.certificates !== undefined) removeCertificates(this.certificates);
  }
}

/** The operating system resources of a process. */
interface Resources {
  readonly sockets: number;
  readonly files: number;
  /** The open segments of the store that has the most. */
  readonly segments: number;
  readonly threads: number;
}

/** Counts nothing on a system without /proc, where only the broker's metrics show a leak. */
function resourcesOf(pid: number): Resources {
  if (!HAS_PROC) return { sockets: 0, files: 0, segments: 0, threads: 0 };
  let [sockets, files] = [0, 0];
  const segmentsByStore = new Map<string, number>();
  for (const descriptor of readdirSync(`/proc/${pid}/fd`)) {
    try {
      const target = readlinkSync(`/proc/${pid}/fd/${descriptor}`);
      const folder = dirname(target);
      if (target.startsWith('socket:')) sockets++;
      else if (LOG_SEGMENT.test(target)) segmentsByStore.set(folder, (segmentsByStore.get(folder) ?? 0) + 1);
      else files++;
    } catch {
      // closed since it was listed
    }
  }
  const threads = readdirSync(`/proc/${pid}/task`).length;
  return { sockets, files, segments: Math.max(0, ...segmentsByStore.values()), threads };
}

/** Runs `shoalmq` with `args` until it exits. */
export function runCli(args: string[], input = ''): Promise<Exit & { stdout: string; stderr: string }> {
  return new Promise(done => {
    const child = spawn(process.execPath, [CLI, ...args], { stdio: 'pipe', env: environment() });
    const parts = { stdout: '', stderr: '' };
    child.stdout.on('data', bytes => {
      parts.stdout += bytes;
    });
    child.stderr.on('data', bytes => {
      parts.stderr += bytes;
    });
    const guard = setTimeout(() => child.kill('SIGKILL'), DEADLINE_MS);
    child.once('close', (code, signal) => {
      clearTimeout(guard);
      done({ code, signal, ...parts });
    });
    child.stdin.end(input);
  });
}

/**
 * Starts a broker for the tests of the surrounding block. No test may make it log an error. All connections are cut after
 * each test, except between concurrent tests. At the end the broker must have leaked nothing, and must exit with 0 on SIGTERM.
 */
export function useBroker(options: BrokerOptions = {}): Broker {
  const broker = new Broker(options);
  const expectNoError = (log: string) => {
    if (options.logsErrors !== true) expect(log, 'the log of the broker').not.toMatch(/"level":[56]0/);
  };
  beforeAll(() => broker.start());
  afterEach(({ task }) => {
    if (task.concurrent !== true) cutAllClients();
    const log = broker.log();
    broker.clearLog();
    if (task.result?.state === 'fail') console.error(`broker log:\n${log}`);
    expectNoError(log);
  });
  afterAll(async () => {
    cutAllClients();
    const leak = await broker.expectCalm().catch(error => error as Error);
    const exit = await broker.stop();
    const log = broker.log();
    broker.removeFiles();
    expect(exit, `the broker stops in order on SIGTERM\n${log}`).toEqual(STOPPED);
    expectNoError(log);
    if (leak !== undefined) throw leak;
  });
  return broker;
}

/** Declares suites that take turns on one broker. The broker is checked for leaks after each, so a leak names its suite. */
export function describeSuites(
  broker: Broker,
  suites: Readonly<Record<string, (broker: Broker) => void>>,
): void {
  for (const [name, suite] of Object.entries(suites)) {
    describe(name, () => {
      afterAll(() => {
        cutAllClients();
        return broker.expectCalm();
      });
      suite(broker);
    });
  }
}

/** Returns a list for brokers that live for one test. They are killed after it, and their logs are printed if it failed. */
export function useBrokers(): Broker[] {
  const brokers: Broker[] = [];
  afterEach(async context => {
    cutAllClients();
    if (context.task.result?.state === 'fail')
      for (const broker of brokers)
        console.error(`log of ${broker.options.set?.['node.name'] ?? 'the broker'}:\n${broker.log()}`);
    await Promise.all(brokers.map(broker => broker.kill9()));
    for (const broker of brokers.splice(0)) broker.removeFiles();
  });
  return brokers;
}
