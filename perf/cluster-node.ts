import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { CHOSEN_SHAPE, spreadLoadSessions } from './shape.js';
import { freePort, listenerSettings, ROOT, type Running, type Variant } from './targets.js';

const START_MS = 60_000;
/** A node that started alone has found the others after this wait. */
export const MEET_MS = 2_000;
const LOOK_MS = 20;
/** An error about a start quotes this much of the end of the log. */
const LOG_LENGTH_MAX = 4096;

/** A broker in a process of its own, which can start again with what it has stored. */
export class ClusterNode {
  /** For MQTT over TCP. */
  readonly port: number;
  /** The built checkout that the next start runs. */
  root: string;
  /** The further variables of its environment. */
  env: Readonly<Record<string, string>> = {};
  /** A command that runs the words behind it in the same process. */
  launcher: readonly string[] = [];
  private readonly metricsPort: number;
  private readonly args: readonly string[];
  private child: ChildProcess | undefined;

  private constructor(port: number, metricsPort: number, set: readonly string[], root: string) {
    this.port = port;
    this.metricsPort = metricsPort;
    this.root = root;
    this.args = ['start', ...set.flatMap(one => ['--set', one])];
  }

  /**
   * Creates the nodes `n0`, `n1`, … of one cluster, or a lone node, without starting them. `more` gives each node's
   * settings.
   */
  static async make(
    directory: string,
    count: number,
    more: (at: number) => readonly string[] = () => [],
    root = ROOT,
  ): Promise<ClusterNode[]> {
    const ports = await Promise.all(Array.from({ length: 3 * count }, freePort));
    return Array.from({ length: count }, (_, at) => {
      const [port, metricsPort, clusterPort] = ports.slice(3 * at) as [number, number, number];
      return new ClusterNode(
        port,
        metricsPort,
        [
          `node.name=n${at}`,
          `node.dataDir=${path.join(directory, String(at))}`,
          `listeners.tcp.port=${port}`,
          'listeners.ws.enabled=false',
          `metrics.port=${metricsPort}`,
          ...(count === 1 ? [] : [`cluster.port=${clusterPort}`, `cluster.seeds=127.0.0.1:${ports[2]}`]),
          'admin.port=0',
          'rpc.port=0',
          ...more(at),
        ],
        root,
      );
    });
  }

  get cli(): string {
    return path.join(this.root, 'dist', 'cli.js');
  }

  get pid(): number {
    return this.child!.pid!;
  }

  /** Starts the node, and returns the milliseconds until its listeners were open. `set` holds for this run. */
  async start(waitMs = START_MS, set: readonly string[] = []): Promise<number> {
    const startMs = performance.now();
    const [program, ...words] = [...this.launcher, process.execPath, this.cli, ...this.args];
    const args = [...words, ...set.flatMap(one => ['--set', one])];
    const child = (this.child = spawn(program!, args, {
      env: { ...process.env, ...this.env },
      stdio: ['ignore', 'pipe', 'pipe'],
    }));
    const kill = () => child.kill('SIGKILL');
    process.setMaxListeners(0).once('exit', kill);
    child.once('exit', () => process.off('exit', kill));
    let log = '';
    let end: string | undefined;
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding('utf8').on('data', (text: string) => (log = (log + text).slice(-LOG_LENGTH_MAX)));
    child.once('close', (code, signal) => (end = `has ended with ${signal ?? `exit code ${code}`}`));
    while (!(await this.isReady())) {
      if (performance.now() - startMs > waitMs) end ??= `is not ready after ${waitMs / 1000} s`;
      if (end !== undefined) throw new Error(`the node with port ${this.port} ${end}; its log ends:\n${log}`);
      // A long start is asked less often, so that the requests do not slow it down.
      await sleep(Math.max(LOOK_MS, (performance.now() - startMs) / 100));
    }
    return performance.now() - startMs;
  }

  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    const { child } = this;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const end = new Promise(done => child.once('exit', done));
    child.kill(signal);
    await end;
  }

  /** Waits until the node sees `count` living nodes. A node that was ready before its seed has begun alone. */
  async whenMet(count: number): Promise<void> {
    const startMs = performance.now();
    while (!(await this.metrics()).includes(`shoalmq_cluster_hosts{state="alive"} ${count}\n`)) {
      if (performance.now() - startMs > START_MS)
        throw new Error(`the node with port ${this.port} does not find the others`);
      await sleep(LOOK_MS * 10);
    }
  }

  /** Returns the node's metrics in the text format of Prometheus. */
  async metrics(): Promise<string> {
    return (await fetch(`http://127.0.0.1:${this.metricsPort}/metrics`)).text();
  }

  private isReady(): Promise<boolean> {
    return new Promise(done => {
      const request = get(
        { port: this.metricsPort, host: '127.0.0.1', path: '/readyz', agent: false },
        answer => {
          answer.resume();
          done(answer.statusCode === 200);
        },
      );
      request.once('error', () => done(false));
    });
  }
}

export interface RunningCluster extends Running {
  readonly nodes: readonly ClusterNode[];
}

/** Starts a cluster, and waits until each node sees all others. */
export async function startCluster(
  count: number,
  { root, transport = 'tcp' }: Variant,
  settings: readonly string[] = [],
): Promise<RunningCluster> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-cluster-'));
  const ports = transport === 'tcp' ? undefined : await Promise.all(Array.from({ length: count }, freePort));
  const listenerOf = (at: number) => (ports ? listenerSettings(transport, ports[at]!, directory) : []);
  const nodes = await ClusterNode.make(directory, count, at => [...listenerOf(at), ...settings], root);
  const stop = async () => {
    // The data is discarded, so an orderly stop would only take time.
    await Promise.all(nodes.map(node => node.stop('SIGKILL')));
    rmSync(directory, { recursive: true, force: true });
  };
  try {
    await Promise.all(nodes.map(node => node.start()));
    if (count > 1) await Promise.all(nodes.map(node => node.whenMet(count)));
    if (CHOSEN_SHAPE !== undefined) await spreadLoadSessions(path.join(directory, '0'), CHOSEN_SHAPE);
  } catch (error) {
    await stop();
    throw error;
  }
  const tcpPorts = nodes.map(({ port }) => port);
  return {
    nodes,
    pids: nodes.map(({ pid }) => pid),
    tcpPorts,
    ports: ports ?? tcpPorts,
    loadArguments: [],
    stop,
  };
}
