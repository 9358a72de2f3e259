/** `npm run perf -- firmware`: one large message to a connected fleet, a part of which reads slowly. */
import path from 'node:path';
import { Command } from 'commander';
import { startCluster } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { addressOf, faults, runLoad, whenLinked } from './measurement.js';
import { positive, someOf } from './options.js';
import { besideQuietPair } from './quiet-pair.js';
import { alignedTable, formatNumber } from './report.js';
import { SESSIONS, type Session, TRANSPORTS, type Transport } from './scenarios.js';
import { metric, quantile } from './statistics.js';
import { buildNative, ROOT, type Running } from './targets.js';

const GROWTH_MIB_MAX = 128;
/** With Ethernet's segments, the kernel does not take a slow device's whole message off the broker at once. */
const ONE_MESSAGE = 'broadcast --window 1 --warmup 0 --seconds 0 --settle 1 --drain 90 --segment 1460';
const FIGURES = [
  'got it',
  'seconds',
  'idle MiB',
  'peak MiB',
  'most MiB above idle on a node',
  'quiet p99 ms',
];

interface Options {
  readonly devices: number;
  readonly payload: number;
  readonly slow: string;
  readonly sessions: readonly Session[];
  readonly transports: readonly Transport[];
  readonly nodes: readonly string[];
  readonly build?: string;
}

interface Outcome {
  readonly figures: readonly number[];
  readonly verdict: string;
}

async function broadcast(
  server: Running,
  session: Session,
  transport: Transport,
  { devices, payload, slow }: Options,
): Promise<Outcome> {
  if (server.pids.length > 1) await whenLinked(server);
  const { result, trips } = await besideQuietPair(server.tcpPorts, session === 'clean', () =>
    runLoad([
      ...`${ONE_MESSAGE} -S ${devices} --payload ${payload} --slow ${slow}`.split(' '),
      ...(session === 'clean' ? [] : ['--persistent-subscribers']),
      ...addressOf(server, transport),
    ]),
  );
  const read = (name: string) => metric(result, name) ?? Number.NaN;
  const [startMs, seconds] = [read('monotonicStartMs'), read('seconds')];
  const latenciesMs = trips
    .filter(({ sentMs }) => sentMs >= startMs && sentMs <= startMs + 1000 * seconds)
    .map(trip => trip.latencyMs);
  const reached = read('accounts.received') - read('accounts.duplicates');
  const growthMib = read('anonymousMib.growth');
  const figures = [
    reached,
    seconds,
    read('anonymousMib.idle'),
    read('anonymousMib.peak'),
    growthMib,
    quantile(latenciesMs, 0.99),
  ];
  if (faults(result) > 0) return { figures, verdict: `missed (${faults(result)} faults)` };
  return { figures, verdict: reached === devices && growthMib <= GROWTH_MIB_MAX ? 'met' : 'missed' };
}

/** Starts new nodes for each row, because memory that an earlier row has left would count as idle. */
async function measureRow(
  nodes: number,
  session: Session,
  transport: Transport,
  options: Options,
): Promise<Outcome> {
  try {
    const server = await startCluster(nodes, { root: path.resolve(options.build ?? ROOT), transport });
    return await broadcast(server, session, transport, options).finally(server.stop);
  } catch (error) {
    return { figures: FIGURES.map(() => Number.NaN), verdict: `failed: ${(error as Error).message}` };
  }
}

export async function measureFirmware(args: readonly string[]): Promise<void> {
  const options = new Command('perf firmware')
    .description(
      'Sends one message at QoS 1 to connected devices, beside a quiet pair of clients. Exits with 1 unless all get it ' +
        `and each node's anonymous RSS stays within ${GROWTH_MIB_MAX} MiB above that with the idle connections.`,
    )
    .option('--devices <n>', 'subscribers, spread over the nodes', positive, 5000)
    .option('--payload <bytes>', 'size of the message', positive, 1_000_000)
    .option('--slow <percent>', 'devices that read at most 320 KiB a second', '20')
    .option('--sessions <names>', 'kinds of session, comma-separated', someOf(SESSIONS), [...SESSIONS])
    .option('--transports <names>', 'transports, comma-separated', someOf(TRANSPORTS), [...TRANSPORTS])
    .option('--nodes <counts>', 'sizes of the cluster, comma-separated', someOf(['1', '3']), ['1', '3'])
    .option('--build <directory>', 'a built checkout to measure in place of this one')
    .parse(args, { from: 'user' })
    .opts<Options>();
  buildNative();
  const machine = machineLine(describeMachine());
  const lines: string[][] = [];
  for (const nodes of options.nodes) {
    for (const session of options.sessions) {
      for (const transport of options.transports) {
        const { figures, verdict } = await measureRow(Number(nodes), session, transport, options);
        const line = [nodes, session, transport, ...figures.map(formatNumber), verdict];
        process.stderr.write(`${line.join('  ')}\n`);
        lines.push(line);
        if (verdict !== 'met') process.exitCode = 1;
      }
    }
  }
  const head = ['nodes', 'sessions', 'transport', ...FIGURES, 'verdict'];
  process.stdout.write(`${machine}\n\n${alignedTable(head, [1, 2, head.length - 1], lines)}\n`);
}
