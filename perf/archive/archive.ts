/**
 * `npm run perf -- archive` measures the message archive.
 *
 * It fills an archive with the recorder and the writer of the product, and then starts a node on it, whose disk has 500
 * IOPS. That node answers searches, records a fleet's traffic, and at last does both at once. The same traffic without the
 * archive is the baseline. The fleet publishes through 200 gateways, so its messages have fewer client ids than topics.
 */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';
import { Command } from 'commander';
import { withQuery } from '../../src/admin/api/calls.js';
import type { ArchiveReport } from '../../src/admin/ops/archive/commands.js';
import type { MessagePage } from '../../src/integrations/archive/pages.js';
import type { Chart } from '../../src/integrations/archive/series.js';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { anonymousBytesOf, cpuSecondsOf } from '../process-usage.js';
import { alignedTable, formatNumber } from '../report.js';
import { ROOT } from '../targets.js';
import { LightClient } from '../volumes/light-client.js';
import { untilZero } from '../volumes/states.js';
import { VolumeNodes } from '../volumes/volume-nodes.js';
import { clientIdOf, type Filled, reportOf, SETTINGS, topicOf, WANTED_DEVICE } from './reports.js';

/** In `day`, 300 devices report every ten seconds. `tenth` has a tenth of the files of `fleet`. */
const ARCHIVES = {
  day: { devices: 300, messages: 2_592_000 },
  tenth: { devices: 100_000, messages: 2_000_000 },
  fleet: { devices: 100_000, messages: 20_000_000 },
} as const;
type ArchiveName = keyof typeof ARCHIVES;

const GATEWAYS = 200;
const LOAD_DEVICES = 100_000;
const TICK_MS = 10;
const WARMUP_SECONDS = 5;
const PAGE_MESSAGES = 10_000;
const MIB = 2 ** 20;

interface Options {
  readonly only: readonly ArchiveName[];
  readonly scale: number;
  readonly rate: number;
  readonly seconds: number;
}

type Figure = readonly [title: string, goal: number | undefined, value: number];

interface Load {
  readonly messages: number;
  readonly perSecond: number;
  readonly microsecondsPerMessage: number;
  readonly operationsPerSecond: number;
  readonly peakBytes: number;
}

/** Publishes reports at QoS 1 and at a fixed rate. */
async function offer(nodes: VolumeNodes, rate: number, seconds: number): Promise<Load> {
  const { pid, port } = nodes.all[0]!;
  const opened = Array.from({ length: GATEWAYS }, (_, at) => new LightClient(port).connect(`gateway-${at}`));
  const gateways = await Promise.all(opened);
  let [sent, acknowledged, peakBytes, turn] = [0, 0, 0, 0];
  for (const gateway of gateways) gateway.onPuback = () => acknowledged++;
  nodes.reset('500');
  const [beganMs, cpuSeconds] = [performance.now(), cpuSecondsOf(pid)];
  for (let passedMs = 0; passedMs < seconds * 1000; passedMs = performance.now() - beganMs) {
    // Each gateway sends ten times per second.
    const senders = Array.from({ length: (GATEWAYS * TICK_MS) / 100 }, () => gateways[turn++ % GATEWAYS]!);
    for (; sent < (rate * passedMs) / 1000; sent++) {
      const device = randomInt(LOAD_DEVICES);
      senders[sent % senders.length]!.publish(
        Buffer.from(`load/${topicOf(device)}`),
        reportOf(device, Date.now()),
        1,
        false,
      );
    }
    for (const sender of senders) sender.flush();
    peakBytes = Math.max(peakBytes, anonymousBytesOf(pid));
    await sleep(TICK_MS);
  }
  await untilZero(() => sent - acknowledged);
  const tookSeconds = (performance.now() - beganMs) / 1000;
  const { writes, reads } = nodes.volumes[0]!.usage();
  const microsecondsPerMessage = ((cpuSecondsOf(pid) - cpuSeconds) * 1e6) / sent;
  for (const gateway of gateways) gateway.end();
  const operationsPerSecond = (writes + reads) / tookSeconds;
  return {
    messages: sent,
    perSecond: acknowledged / tookSeconds,
    microsecondsPerMessage,
    operationsPerSecond,
    peakBytes,
  };
}

/** Returns the seconds until the first message, and until the end. It checks that the search finds all. */
async function search(
  nodes: VolumeNodes,
  query: object,
  expected: number,
): Promise<[first: number, all: number]> {
  const beganMs = performance.now();
  let [found, firstMs] = [0, 0];
  let cursor: string | undefined;
  do {
    const target = withQuery('/api/v1/archive/messages', {
      ...query,
      limit: cursor ? PAGE_MESSAGES : 100,
      cursor,
    });
    const page = await nodes.request<MessagePage>('GET', target);
    found += page.items.length;
    if (found > 0) firstMs ||= performance.now() - beganMs;
    cursor = page.cursor;
  } while (cursor !== undefined);
  if (found !== expected) throw new Error(`the search has found ${found} of ${expected} messages`);
  return [firstMs / 1000, (performance.now() - beganMs) / 1000];
}

async function measureSearches(nodes: VolumeNodes, { wanted }: Filled, allGoal: number): Promise<Figure[]> {
  const topic = topicOf(WANTED_DEVICE);
  const byTopic = await search(nodes, { filter: topic }, wanted);
  const byClient = await search(nodes, { clientId: clientIdOf(WANTED_DEVICE) }, wanted);
  const beganMs = performance.now();
  const chart = await nodes.request<Chart>(
    'GET',
    withQuery('/api/v1/archive/series', { topic, fromMs: Date.now() - 2 * 86_400_000 }),
  );
  if (chart.messages !== wanted) throw new Error(`the chart has ${chart.messages} of ${wanted} messages`);
  return [
    ['one topic: s to the first page', 1, byTopic[0]],
    [`one topic: s for all ${formatNumber(wanted)} messages`, allGoal, byTopic[1]],
    ['one client id: s to the first page', 1, byClient[0]],
    ['one client id: s for all', allGoal, byClient[1]],
    ["the topic's chart: s", undefined, (performance.now() - beganMs) / 1000],
  ];
}

async function measureLoad(
  nodes: VolumeNodes,
  { wanted }: Filled,
  off: Load,
  { rate, seconds }: Options,
): Promise<Figure[]> {
  const fromMs = Date.now();
  await offer(nodes, rate, WARMUP_SECONDS);
  const on = await offer(nodes, rate, seconds);
  let isLoading = true;
  const loading = offer(nodes, rate, seconds).finally(() => (isLoading = false));
  while (isLoading) {
    await search(nodes, { clientId: clientIdOf(WANTED_DEVICE) }, wanted);
    await nodes.request('GET', withQuery('/api/v1/archive/messages', { limit: PAGE_MESSAGES }));
  }
  const both = await loading;
  const { gaps } = await nodes.request<MessagePage>(
    'GET',
    withQuery('/api/v1/archive/messages', { fromMs, limit: 1 }),
  );
  const report = await nodes.request<ArchiveReport>('GET', '/api/v1/archive');
  return [
    ['under load: messages per second', undefined, on.perSecond],
    [
      'under load: further µs of CPU per message',
      undefined,
      on.microsecondsPerMessage - off.microsecondsPerMessage,
    ],
    ['under load: further disk operations per second', 50, on.operationsPerSecond - off.operationsPerSecond],
    ['under load: further MiB of memory', 80, (on.peakBytes - off.peakBytes) / MIB],
    ['with searches too: further MiB of memory', 80, (both.peakBytes - off.peakBytes) / MIB],
    ['gaps', 0, gaps.length],
    ['dropped messages', 0, report.items[0]!.nodes[0]!.droppedMessages],
  ];
}

async function fillInThread(workerData: object): Promise<Filled> {
  const worker = new Worker(new URL('./fill-thread.js', import.meta.url), { workerData });
  return (await once(worker, 'message'))[0];
}

async function measureOne(name: ArchiveName, options: Options): Promise<Figure[]> {
  const { devices, messages } = ARCHIVES[name];
  return VolumeNodes.with(1, [], async nodes => {
    await nodes.startAll(ROOT);
    // The first request loads the API, whose memory belongs to the baseline.
    await nodes.request('GET', '/api/v1/archive');
    await offer(nodes, options.rate, WARMUP_SECONDS);
    const off = await offer(nodes, options.rate, options.seconds);
    await nodes.stopAll();
    const dir = path.join(nodes.dataDirOf(0), 'archive');
    mkdirSync(dir);
    const filled = await fillInThread({ dir, devices, messages: Math.round(messages * options.scale) });
    await nodes.start(0, 'archive.filters=["#"]', `archive.bytesMax=${SETTINGS.bytesMax}`);
    // This request also waits for the archive to list its files.
    await nodes.request('GET', '/api/v1/archive');
    const figures: Figure[] = [
      ['Parquet files', undefined, filled.files],
      ['bytes per message', 50, filled.bytesPerMessage],
      ['µs of CPU per message', 15, filled.microsecondsPerMessage],
    ];
    figures.push(...(await measureSearches(nodes, filled, name === 'day' ? 1 : 10)));
    return [...figures, ...(await measureLoad(nodes, filled, off, options))];
  });
}

export async function measureArchive(args: readonly string[]): Promise<void> {
  const names = Object.keys(ARCHIVES);
  const options = new Command('perf archive')
    .description('Measures the CPU time, disk space, memory and search times of the message archive.')
    .option('--only <names>', `of ${names.join()}; fleet takes about six minutes`, someOf(names), names)
    .option('--scale <factor>', 'multiplies the number of messages in each archive', positive, 1)
    .option('--rate <n>', 'messages per second of the load', positive, 20_000)
    .option('--seconds <s>', 'duration of each load', positive, 15)
    .parse(args, { from: 'user' })
    .opts<Options>();
  console.log(machineLine(describeMachine()));
  for (const name of options.only) {
    const { devices, messages } = ARCHIVES[name];
    const rows = (await measureOne(name, options)).map(([title, goal, value]) => [
      title,
      value < 100 ? value.toFixed(2) : formatNumber(value),
      goal === undefined ? '' : `${goal}${value > goal ? ' MISSED' : ''}`,
    ]);
    const title = `${name}: ${formatNumber(messages * options.scale)} messages of ${formatNumber(devices)} devices`;
    console.log(`\n${alignedTable([title, 'result', 'at most'], [0], rows)}`);
  }
}
