/**
 * `npm run perf -- replicas` shows what a replicated message costs while the nodes are saturated. Each publisher has one
 * message in flight to a persistent subscriber of its own. All processes share this machine, so two separate clusters of
 * three nodes, with half of the pairs each, are the control for one cluster of six.
 */
import path from 'node:path';
import { Command } from 'commander';
import { type RunningCluster, startCluster } from './cluster-node.js';
import { threadNamesIn, usageOf } from './cores/usage.js';
import { describeMachine, machineLine } from './machine.js';
import { addressOf, faults, runLoad, whenLinked } from './measurement.js';
import { positive, someOf } from './options.js';
import { alignedTable, formatNumber } from './report.js';
import { median, metric } from './statistics.js';
import { buildNative, ROOT } from './targets.js';

/** The number of nodes in each cluster of a shape. */
const SHAPES: Readonly<Record<string, readonly number[]>> = {
  'nodes-3': [3],
  'nodes-3-twice': [3, 3],
  'nodes-6': [6],
};
const LOAD = 'pairs --qos 1 --persistent-subscribers --window 1 --window-by both --by-thread'.split(' ');
const RATE = 'deliveriesPerSecond';
const FIGURES = ['messages/s', 'µs CPU', 'µs in stores', 'µs in mqtt threads', 'bytes to disks', 'faults'];

interface Options {
  readonly only: readonly string[];
  readonly with?: string;
  readonly pairs: number;
  readonly rounds: number;
  readonly warmup: number;
  readonly seconds: number;
}

/** Loads a cluster, and returns its rate, the costs of one second in the order of FIGURES, and its faults. */
async function load(cluster: RunningCluster, pairs: number, options: Options): Promise<number[]> {
  const names = threadNamesIn((await Promise.all(cluster.nodes.map(node => node.metrics()))).join('\n'));
  const times = ['--warmup', `${options.warmup}`, '--seconds', `${options.seconds}`];
  const result = await runLoad([...LOAD, '-P', `${pairs}`, ...addressOf(cluster, 'tcp'), ...times]);
  const { perSecond, cpuUs, threads } = usageOf(result, RATE, names);
  const cpuUsOf = (role: string) =>
    [...threads].reduce((sum, [name, cost]) => sum + (name.startsWith(role) ? cost.cpuUs : 0), 0);
  const costs = [cpuUs, cpuUsOf('apply'), cpuUsOf('mqtt'), metric(result, 'broker.diskBytesPerMessage')!];
  return [perSecond, ...costs.map(cost => cost * perSecond), faults(result)];
}

/** Returns the FIGURES of one run. The costs are those of one message, summed over all nodes. */
async function measure(sizes: readonly number[], root: string, options: Options): Promise<number[]> {
  const clusters: RunningCluster[] = [];
  try {
    for (const size of sizes) clusters.push(await startCluster(size, { root }));
    await Promise.all(clusters.map(whenLinked));
    const parts = await Promise.all(clusters.map(one => load(one, options.pairs / sizes.length, options)));
    const [rate, ...sums] = FIGURES.map((_, at) => parts.reduce((sum, part) => sum + part[at]!, 0));
    return [rate!, ...sums.slice(0, -1).map(cost => cost / rate!), sums.at(-1)!];
  } finally {
    await Promise.all(clusters.map(cluster => cluster.stop()));
  }
}

export async function measureReplicas(args: readonly string[]): Promise<void> {
  const shapes = Object.keys(SHAPES);
  const options = new Command('perf replicas')
    .description('Measures the CPU time and the written bytes of a stored message in saturated clusters.')
    .option('--only <names>', `some of ${shapes.join()}`, someOf(shapes), shapes)
    .option('--with <directory>', 'another checkout, built, which alternates with this one')
    .option('--pairs <n>', 'publishers, each with a persistent subscriber', positive, 6000)
    .option('--rounds <n>', 'runs of each shape and build', positive, 3)
    .option('--warmup <s>', 'seconds of load in which the balancers spread the sessions', positive, 60)
    .option('--seconds <s>', 'measured seconds of a run', positive, 20)
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const builds = [{ build: 'this', root: ROOT }];
  if (options.with !== undefined) builds.push({ build: 'other', root: path.resolve(options.with) });
  const rows = options.only.flatMap(shape => builds.map(one => ({ ...one, shape, runs: [] as number[][] })));
  for (let round = 1; round <= options.rounds; round++)
    for (const { shape, build, root, runs } of rows) {
      const figures = await measure(SHAPES[shape]!, root, options);
      runs.push(figures);
      process.stderr.write(`${[shape, build, ...figures.map(formatNumber)].join('  ')}\n`);
    }
  const lines = rows.map(({ shape, build, runs }) => {
    const columns = FIGURES.map((_, at) => runs.map(figures => figures[at]!));
    const faulty = columns.pop()!.reduce((sum, count) => sum + count, 0);
    return [shape, build, ...columns.map(median).map(formatNumber), `${faulty}`];
  });
  const table = alignedTable(['shape', 'build', ...FIGURES], [0, 1], lines);
  process.stdout.write(`${machineLine(describeMachine())}\n\n${table}\n`);
}
