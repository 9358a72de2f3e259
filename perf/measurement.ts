import { execFile } from 'node:child_process';
import { startCluster } from './cluster-node.js';
import { FullCollections } from './collections.js';
import { flushedMbPerSecond } from './disk-speed.js';
import { hasTls, hasWebSocket, type Row, serverOf, type TargetName, type Transport } from './scenarios.js';
import { metric } from './statistics.js';
import { LOAD, type Running, startTarget, type Variant } from './targets.js';

const LOAD_TIMEOUT_MS = 180_000;
/** A short load that needs the links between the nodes and, for its persistent sessions, their stores. */
const PROBE =
  'pairs -P 16 --rate 20 --qos 1 --sub-qos 0 --persistent-subscribers --warmup 0 --seconds 0.5 --drain 1';
const PROBES_MAX = 20;
/** These servers compile nothing while they run, so they only have to fill their buffers. */
const COMPILED: readonly TargetName[] = ['flashmq', 'mosquitto', 'floor'];
const COMPILED_WARMUP_SECONDS = 1;

/** One run of one row on one target: the load generator's JSON, or why there is none. */
export type Measurement =
  | { readonly kind: 'measured'; readonly row: string; readonly target: TargetName; readonly result: unknown }
  | { readonly kind: 'failed'; readonly row: string; readonly target: TargetName; readonly reason: string };

export interface Duration {
  readonly warmupSeconds: number;
  readonly seconds: number;
}

/** Runs the load generator, and returns its JSON. */
export function runLoad(args: readonly string[]): Promise<unknown> {
  return new Promise((resolve, reject) => {
    execFile(LOAD, args, { timeout: LOAD_TIMEOUT_MS }, (error, stdout, stderr) => {
      if (error === null) resolve(JSON.parse(stdout));
      else if (error.killed)
        reject(new Error(`the load generator was not done after ${LOAD_TIMEOUT_MS / 1000} s`));
      else reject(new Error(stderr.trim() || `the load generator ended with ${error.signal ?? error.code}`));
    });
  });
}

/** Returns the generator's arguments for publishers on the first node of a cluster, and subscribers on the others. */
function apart([first, ...others]: readonly number[]): string[] {
  return ['--port', String(first), '--subscriber-port', others.join()];
}

/** Returns the arguments with which the generator finds the server and its processes. */
export function addressOf(server: Running, transport: Transport, isApart = false): string[] {
  return [
    ...server.loadArguments,
    ...(hasTls(transport) ? ['--tls'] : []),
    ...(hasWebSocket(transport) ? ['--ws'] : []),
    ...(isApart ? apart(server.ports) : ['--port', server.ports.join()]),
    '--pid',
    server.pids.join(),
  ];
}

/** Waits until messages pass between the nodes. Nodes see each other before their links and stores are ready. */
export async function whenLinked(cluster: Running): Promise<void> {
  const isClean = (result: unknown) => faults(result) === 0;
  for (let probes = 0; probes < PROBES_MAX; probes++)
    if (await runLoad([...PROBE.split(' '), ...apart(cluster.tcpPorts)]).then(isClean, () => false)) return;
  throw new Error('the nodes do not pass messages to each other');
}

/** Measures a row. Each target but `running` gets a new server, so that no row sees the state of another. */
export async function measure(
  row: Row,
  target: TargetName,
  duration: Duration,
  variant: Variant = {},
): Promise<Measurement> {
  const collections = row.isDiskBound ? new FullCollections() : undefined;
  const play = async (address: readonly string[]): Promise<Measurement> => {
    const warmup = COMPILED.includes(serverOf(target))
      ? Math.min(duration.warmupSeconds, COMPILED_WARMUP_SECONDS)
      : Math.max(duration.warmupSeconds, row.warmupMin ?? 0);
    const times = ['--warmup', String(warmup), '--seconds', String(duration.seconds)];
    const result = (await runLoad([...row.load, ...address, ...times])) as object;
    const more = collections && {
      fullCollectionsPerSecond: collections.rateInLast(duration.seconds),
      flushedMbPerSecond: flushedMbPerSecond(),
    };
    return { kind: 'measured', row: row.name, target, result: { ...result, ...more } };
  };
  try {
    if (target === 'running') return await play(variant.running!.load);
    const server = await (row.nodes === undefined
      ? startTarget(target, { ...variant, rules: row.rules, transport: row.transport })
      : startCluster(row.nodes, { ...variant, transport: row.transport }));
    try {
      if (row.nodes !== undefined) await whenLinked(server);
      return await play(addressOf(server, row.transport, row.isApart));
    } finally {
      await server.stop();
    }
  } catch (error) {
    return { kind: 'failed', row: row.name, target, reason: (error as Error).message };
  } finally {
    collections?.close();
  }
}

/** Returns the number of messages that were lost, duplicated, reordered or refused. A correct run has none. */
export function faults(result: unknown): number {
  const names = ['lost', 'duplicates', 'disordered', 'stray', 'unacknowledged', 'refused', 'disconnects'];
  let sum = (metric(result, 'refused') ?? 0) + (metric(result, 'disconnects') ?? 0);
  for (const name of names) sum += metric(result, `accounts.${name}`) ?? 0;
  return sum;
}
