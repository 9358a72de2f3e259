/**
 * `npm run perf -- deployments` puts the same load on three nodes that run every module, and on two nodes for clients
 * with three for storage. Publishers and subscribers are on different nodes, and the storage has three voters in both
 * setups. All processes share this machine, so compare the CPU time of a message rather than the rates.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Command } from 'commander';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { faults } from './measurement.js';
import { alignedTable, formatNumber } from './report.js';
import { median, metric } from './statistics.js';
import { buildNative, LOAD } from './targets.js';

const MEET_MS = 2_000;
const LOAD_MS = 60_000;
const FRONTS = 2;

const ROWS = [
  { title: '200 pairs, QoS 0', load: ['pairs', '-P', '200', '--qos', '0', '--window', '64'] },
  { title: '200 pairs, QoS 1', load: ['pairs', '-P', '200', '--qos', '1', '--window', '64'] },
  {
    title: 'QoS 1, 16 → 1 persistent subscriber, 256 in flight',
    load: ['persistent', '--qos', '1', '--window', '16', '--window-by', 'both'],
  },
] as const;

const DEPLOYMENTS = [
  { nodes: 3, settingsOf: () => [] },
  {
    nodes: FRONTS + 3,
    settingsOf: (at: number) =>
      at < FRONTS
        ? ['services.inbox.enabled=false', 'services.retain.enabled=false']
        : ['services.mqtt.enabled=false'],
  },
] as const;

interface Options {
  readonly rounds: number;
  readonly seconds: number;
  readonly warmup: number;
}

/** The generator's JSON. */
async function run(
  load: readonly string[],
  { nodes: count, settingsOf }: (typeof DEPLOYMENTS)[number],
  { warmup, seconds }: Options,
): Promise<unknown> {
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-deployments-'));
  const nodes = await ClusterNode.make(directory, count, settingsOf);
  try {
    await Promise.all(nodes.map(node => node.start()));
    await sleep(MEET_MS);
    const args = [
      ...load,
      '--port',
      String(nodes[0]!.port),
      '--subscriber-port',
      String(nodes[1]!.port),
      '--pid',
      nodes.map(({ pid }) => pid).join(),
      '--warmup',
      String(warmup),
      '--seconds',
      String(seconds),
    ];
    const { stdout } = await promisify(execFile)(LOAD, args, { timeout: LOAD_MS });
    return JSON.parse(stdout);
  } finally {
    await Promise.all(nodes.map(node => node.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
}

const HEAD = ['load', 'together: msgs/s', 'µs CPU each', 'apart: msgs/s', 'µs CPU each', 'ratio', 'faults'];

export async function measureDeployments(args: readonly string[]): Promise<void> {
  const options = new Command('perf deployments')
    .description('Measures what it costs that other nodes keep what is stored.')
    .option('--rounds <n>', 'runs of each load on each deployment', Number, 2)
    .option('--seconds <s>', 'measured seconds of a run', Number, 4)
    .option('--warmup <s>', 'seconds before them', Number, 1)
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const lines: string[][] = [];
  for (const { title, load } of ROWS) {
    const results: unknown[][] = DEPLOYMENTS.map(() => []);
    for (let round = 0; round < options.rounds; round++)
      for (const [at, deployment] of DEPLOYMENTS.entries())
        results[at]!.push(await run(load, deployment, options));
    const of = (at: number, name: string) =>
      median(results[at]!.flatMap(result => metric(result, name) ?? []));
    const rates = [of(0, 'deliveriesPerSecond'), of(1, 'deliveriesPerSecond')] as const;
    const costs = [of(0, 'broker.cpuUsPerMessage'), of(1, 'broker.cpuUsPerMessage')] as const;
    const lost = results.flat().reduce((sum: number, result) => sum + faults(result), 0);
    const figures = [rates[0], costs[0], rates[1], costs[1], rates[1] / rates[0]];
    lines.push([title, ...figures.map(formatNumber), String(lost)]);
  }
  process.stdout.write(`${machineLine(describeMachine())}\n${alignedTable(HEAD, [0], lines)}\n`);
}
