/** `npm run perf -- wear`: the bytes that a lone node writes to its disk in a day, idle and with the load of a home. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { ClusterNode } from './cluster-node.js';
import { describeMachine, machineLine } from './machine.js';
import { positive } from './options.js';
import { alignedTable } from './report.js';
import { Client } from './stored.js';
import { ROOT } from './targets.js';

const LOADS = [
  { title: 'idle', rate: 0, goalMb: 10 },
  { title: '20 retained messages a second: QoS 0, 150 bytes, 300 topics', rate: 20, goalMb: 1000 },
];
const TOPICS = 300;
const PAYLOAD_BYTES = 150;
const WARMUP_MS = 5000;
const DAY_SECONDS = 86_400;

interface Options {
  readonly seconds: number;
  readonly build: string;
}

/** The kernel counts whole pages here, but not the journal of the file system. */
function writtenBytes({ pid }: ClusterNode): number {
  return Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]);
}

async function dailyMb(directory: string, rate: number, { seconds, build }: Options): Promise<number> {
  const node = (await ClusterNode.make(directory, 1, undefined, path.resolve(build)))[0]!;
  await node.start();
  const client = new Client(node.port, 'sensors', true);
  await client.atMost(0);
  let sent = 0;
  const publish = () => {
    const [topic, payload] = [`home/device-${++sent % TOPICS}/state`, `${sent}`.padEnd(PAYLOAD_BYTES)];
    client.send({ cmd: 'publish', topic, payload, qos: 0, retain: true, dup: false });
  };
  const timer = rate > 0 ? setInterval(publish, 1000 / rate) : undefined;
  await sleep(WARMUP_MS);
  const before = writtenBytes(node);
  await sleep(seconds * 1000);
  const bytes = writtenBytes(node) - before;
  clearInterval(timer);
  client.end();
  await node.stop();
  return ((bytes / seconds) * DAY_SECONDS) / 1e6;
}

export async function measureWear(args: readonly string[]): Promise<void> {
  const options = new Command('perf wear')
    .description('Measures what a lone node writes to the disk of TMPDIR. Exits with 1 if a goal is missed.')
    .option(
      '--seconds <s>',
      'measured seconds; the default includes a commit of the data file, which an idle node does not repeat',
      positive,
      320,
    )
    .option('--build <directory>', 'a built checkout to measure in place of this one', ROOT)
    .parse(args, { from: 'user' })
    .opts<Options>();
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-wear-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }));
  const lines = await Promise.all(
    LOADS.map(async ({ title, rate, goalMb }) => {
      const mb = await dailyMb(path.join(directory, `${rate}`), rate, options);
      if (mb > goalMb) process.exitCode = 1;
      return [title, mb.toFixed(1), `${goalMb}`];
    }),
  );
  const table = alignedTable(['load', 'MB a day', 'goal'], [0], lines);
  process.stdout.write(`${machineLine(describeMachine())}\n\n${table}\n`);
}
