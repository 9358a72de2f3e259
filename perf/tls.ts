/**
 * `npm run perf -- tls`: the CPU time of a new TLS connection with a subscription and the memory of an idle one, beside a
 * bare `node:tls` server; the clients of a killed node on another; and a storm of clients with passwords beside connected
 * pairs. CPU time is that of the server's whole process. The servers take turns within each round, after a warm-up.
 */
import { type ChildProcess, fork, spawn } from 'node:child_process';
import { pbkdf2Sync, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { type Certificate, makeCertificate } from './certificate.js';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { cpuSecondsOf } from './process-usage.js';
import { median } from './statistics.js';
import { accepts, freePort, ROOT } from './targets.js';
import { GROUP, inParallel, join, type Latencies, PASSWORD } from './tls-clients.js';

interface Options {
  readonly only: string;
  readonly warmup: number;
  readonly rounds: number;
  readonly connections: number;
  readonly storm: number;
  readonly pairs: number;
  readonly iterations: number;
  readonly cli: string;
}

interface Setup extends Options, Certificate {
  readonly directory: string;
}

interface Server {
  readonly name: string;
  readonly pid: number;
  readonly port: number;
}

const RATIO_MAX = 1.35;
const P99_MS_MAX = 100;
const SETTLE_MS = 300;
const children = new Set<ChildProcess>();

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const verdict = (isMet: boolean): string => (isMet ? 'met' : 'MISSED');

function cpuUs({ pid }: Server): number {
  return 1e6 * cpuSecondsOf(pid);
}

function residentBytes({ pid }: Server): number {
  return 1024 * Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]);
}

async function start(name: string, port: number, args: readonly string[]): Promise<Server> {
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'ignore', 'inherit'] });
  children.add(child);
  while (!(await accepts(port))) {
    if (child.exitCode !== null) throw new Error(`${name} did not start`);
    await sleep(100);
  }
  return { name, pid: child.pid!, port };
}

function listenerSettings({ certFile, keyFile }: Setup, port: number): string[] {
  const tls = { enabled: true, host: '127.0.0.1', port, certFile, keyFile };
  return Object.entries(tls).map(([key, value]) => `listeners.tls.${key}=${value}`);
}

async function startBroker(setup: Setup, ...more: string[]): Promise<Server> {
  const port = await freePort();
  const settings = [
    ...listenerSettings(setup, port),
    'listeners.tcp.enabled=false',
    'listeners.ws.enabled=false',
    'log.level=error',
    'metrics.port=0',
    'admin.port=0',
    `node.dataDir=${mkdtempSync(path.join(setup.directory, 'data-'))}`,
    ...more,
  ];
  return start('ShoalMQ', port, [setup.cli, 'start', ...settings.flatMap(entry => ['--set', entry])]);
}

async function startBare({ certFile, keyFile }: Setup): Promise<Server> {
  const port = await freePort();
  const program = path.join(import.meta.dirname, 'fleet', 'node-floor.js');
  return start('node:tls', port, [program, '0', String(port), certFile, keyFile]);
}

function stopAll(): void {
  for (const child of children) child.kill('SIGKILL');
  children.clear();
}

/** Connects, subscribes and leaves `count` times. Returns the server's µs for each, the tickets, and how many resumed. */
async function churn(server: Server, count: number, tickets: readonly (Buffer | undefined)[] = []) {
  const beforeUs = cpuUs(server);
  let resumed = 0;
  const sessions = await inParallel(count, async index => {
    const { socket, session } = await join(server.port, `c${index}`, undefined, tickets[index]);
    const { name } = socket.getEphemeralKeyInfo() as { name?: string };
    if (socket.isSessionReused()) resumed++;
    else if (name !== GROUP) throw new Error(`${server.name} has chosen ${name} for the key exchange`);
    await new Promise(resolve => socket.end(Buffer.of(0xe0, 0)).once('close', resolve));
    return session;
  });
  await sleep(SETTLE_MS);
  return { us: (cpuUs(server) - beforeUs) / count, sessions, resumed };
}

async function warmUp(server: Server, { warmup }: Setup): Promise<void> {
  const count = Math.ceil(warmup / 2);
  await churn(server, count, (await churn(server, count)).sessions);
}

async function measureHandshakes(setup: Setup): Promise<void> {
  const { rounds, connections } = setup;
  const servers = [await startBroker(setup), await startBare(setup)];
  const figures = servers.map(() => ({ full: [] as number[], resumed: [] as number[] }));
  for (const server of servers) await warmUp(server, setup);
  for (let round = 0; round < rounds; round++)
    for (const [at, server] of servers.entries()) {
      const full = await churn(server, connections);
      const again = await churn(server, connections, full.sessions);
      if (again.resumed < connections) throw new Error(`${server.name} has not resumed a session`);
      figures[at]!.full.push(full.us);
      figures[at]!.resumed.push(again.us);
    }
  print(`CPU to connect with ${GROUP}, subscribe and leave (median of ${rounds} rounds of ${connections})`);
  for (const [at, { full, resumed }] of figures.entries())
    print(
      `  ${servers[at]!.name.padEnd(9)} full handshake ${median(full).toFixed(0)} µs, resumed ${median(resumed).toFixed(0)} µs`,
    );
  const ratio = median(figures[0]!.full) / median(figures[1]!.full);
  print(`  ratio of full handshakes ${ratio.toFixed(2)}, goal ${RATIO_MAX}: ${verdict(ratio <= RATIO_MAX)}`);
}

/** The first connections are not counted, because the heap and the compiled code grow with them. */
async function measureMemory(setup: Setup): Promise<void> {
  const count = 2 * setup.connections;
  print(`Resident memory of an idle connection with a subscription (${count} after the first ${count})`);
  for (const server of [await startBroker(setup), await startBare(setup)]) {
    const first = await inParallel(count, index => join(server.port, `a${index}`));
    const before = residentBytes(server);
    const second = await inParallel(count, index => join(server.port, `b${index}`));
    print(`  ${server.name.padEnd(9)} ${((residentBytes(server) - before) / count / 1000).toFixed(1)} kB`);
    for (const { socket } of [...first, ...second]) socket.destroy();
  }
}

/** The clients of the third node return to the first, whose CPU time is counted. */
async function measureFailover(setup: Setup): Promise<void> {
  const ports = [await freePort(), await freePort(), await freePort()];
  const directory = mkdtempSync(path.join(setup.directory, 'cluster-'));
  const nodes = await ClusterNode.make(directory, 3, at => listenerSettings(setup, ports[at]!));
  const serverAt = (at: number): Server => ({ name: `node ${at}`, pid: nodes[at]!.pid, port: ports[at]! });
  try {
    await Promise.all(nodes.map(node => node.start()));
    const [survivor, killed] = [serverAt(0), serverAt(2)];
    await warmUp(survivor, setup);
    const { sessions } = await churn(killed, setup.connections);
    process.kill(killed.pid, 'SIGKILL');
    const returned = await churn(survivor, setup.connections, sessions);
    const full = await churn(survivor, setup.connections);
    const again = await churn(survivor, setup.connections, sessions);
    const [during, fullUs, resumedUs] = [returned, full, again].map(({ us }) => us.toFixed(0));
    print(`${setup.connections} clients of a killed node return to one of the two others`);
    print(`  ${returned.resumed} resume their sessions: ${verdict(returned.resumed === setup.connections)}`);
    print(`  CPU of that node: ${during} µs each, with its share of the cluster's recovery`);
    print(`  afterwards: full handshake ${fullUs} µs, resumed ${resumedUs} µs`);
  } finally {
    await Promise.all(nodes.map(node => node.stop()));
  }
}

/** Each client is a user of its own, so no check of a password is answered from the cache. */
function writePasswords({ directory, storm, iterations }: Setup): string {
  const salt = randomBytes(12);
  const hash = pbkdf2Sync(PASSWORD, salt, iterations, 64, 'sha512').toString('base64');
  const line = (user: number) => `u${user}:$7$${iterations}$${salt.toString('base64')}$${hash}\n`;
  const file = path.join(directory, 'passwords');
  writeFileSync(file, Array.from({ length: storm + 1 }, (_, user) => line(user)).join(''), { mode: 0o600 });
  return file;
}

async function measureStorm(setup: Setup): Promise<void> {
  const server = await startBroker(setup, `auth.passwordFile=${writePasswords(setup)}`);
  const pairs = fork(path.join(import.meta.dirname, 'tls-clients.js'), [
    String(server.port),
    String(setup.pairs),
  ]);
  children.add(pairs);
  const exit = once(pairs, 'exit').then(() => Promise.reject(new Error('the pairs have failed')));
  const answer = async () => (await Promise.race([once(pairs, 'message'), exit]))[0];
  await answer();
  pairs.send('start');
  const startMs = performance.now();
  const outcomes = await Promise.allSettled(
    Array.from({ length: setup.storm }, (_, index) => join(server.port, `s${index}`, `u${index + 1}`)),
  );
  const seconds = (performance.now() - startMs) / 1000;
  pairs.send('end');
  const { sent, received, p99Ms, maxMs }: Latencies = await answer();
  const failures = outcomes.flatMap(outcome =>
    outcome.status === 'rejected' ? [String(outcome.reason)] : [],
  );
  print(
    `Storm of ${setup.storm} clients with passwords (PBKDF2, ${setup.iterations} iterations) beside ${setup.pairs} pairs`,
  );
  print(
    `  ${setup.storm - failures.length} are in at their first attempt, after ${seconds.toFixed(1)} s: ${verdict(failures.length === 0)}`,
  );
  for (const reason of new Set(failures))
    print(`  ${failures.filter(one => one === reason).length} failed: ${reason}`);
  const isMet = received === sent && p99Ms < P99_MS_MAX;
  print(
    `  the pairs got ${received} of ${sent} messages, p99 ${p99Ms.toFixed(1)} ms, at most ${maxMs.toFixed(0)} ms: ${verdict(isMet)}`,
  );
  for (const outcome of outcomes) if (outcome.status === 'fulfilled') outcome.value.socket.destroy();
}

export async function measureTls(args: readonly string[]): Promise<void> {
  const parts = {
    handshakes: measureHandshakes,
    memory: measureMemory,
    failover: measureFailover,
    storm: measureStorm,
  };
  const options = new Command('perf tls')
    .option('--only <parts>', 'the parts to measure, comma-separated', Object.keys(parts).join())
    .option('--warmup <n>', 'connections to each server before the first round', Number, 6000)
    .option('--rounds <n>', 'rounds of handshakes', Number, 3)
    .option('--connections <n>', 'connections of a round', Number, 2000)
    .option('--storm <n>', 'clients that arrive at once', Number, 10_000)
    .option('--pairs <n>', 'connected pairs beside the storm', Number, 1000)
    .option('--iterations <n>', 'PBKDF2 iterations of a password', Number, 10_000)
    .option('--cli <file>', 'the broker to measure', path.join(ROOT, 'dist', 'cli.js'))
    .parse(args, { from: 'user' })
    .opts<Options>();
  const directory = mkdtempSync(path.join(os.tmpdir(), 'shoalmq-perf-tls-'));
  process.once('exit', () => {
    stopAll();
    rmSync(directory, { recursive: true, force: true });
  });
  const setup = { ...options, ...makeCertificate(directory), directory };
  print(machineLine(describeMachine()));
  for (const [name, measure] of Object.entries(parts))
    if (options.only.split(',').includes(name)) await measure(setup).finally(stopAll);
}
