/**
 * `npm run perf -- clients` measures an operator's requests on three nodes with many connections and stored sessions:
 * at a tenth of the size and at the full size, each at last with one node frozen. The rankings of devices also read the
 * records of devices that have connected, published and lost their socket, and then as many connected devices on a lone node.
 * Both fleets then get rules for overdue devices, whose checks run in the background.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { withQuery } from '../src/admin/api/calls.js';
import { type AdminPort, findAdmin, requestAdmin } from '../src/admin/api/io/client.js';
import { checkIntervalMs } from '../src/admin/ops/overdue/watch.js';
import { loadConfig } from '../src/broker/config/config.js';
import type { Client as ClientRow, Page } from '../src/common/clients/clients.js';
import type { DeviceRanking } from '../src/common/clients/devices.js';
import { longestWaits, roundTrip } from './client-probe.js';
import { ClusterNode } from './cluster-node.js';
import { Day } from './fleet-day/day.js';
import { FleetNode } from './fleet-day/fleet-node.js';
import { describeMachine, machineLine } from './machine.js';
import { cpuSecondsOf } from './process-usage.js';
import { alignedTable, formatNumber } from './report.js';
import { restoreSessions } from './restored-sessions.js';
import { shapeOf } from './shape.js';
import { median } from './statistics.js';
import { Client, publish, topicOf } from './stored.js';
import { ROOT } from './targets.js';
import { type LongestTurn, TurnProbe } from './turn-probe.js';

const NODES = 3;
const REPEATS = 21;
const CONNECTS_AT_ONCE = 100;
const QUEUED = 1_000;
const PROGRESS_VISITS = 20_000;
/** The nodes get this long to meet, and to finish the work that loading them has left. */
const SETTLE_MS = 3_000;
const RULES = 100;
const IDLE_MS = 10_000;

interface Size {
  readonly connections: number;
  readonly sessions: number;
  readonly devices: number;
  readonly visits: number;
}

/** A row of the table: its title, its goal, and its figure in milliseconds. */
type Figure = readonly [title: string, goalMs: number | undefined, ms: number];

class Bench {
  private readonly nodes: readonly ClusterNode[];
  private readonly port: AdminPort;
  private readonly turns: TurnProbe;
  private readonly connected: Client[] = [];
  private sessions = 0;

  constructor(nodes: readonly ClusterNode[], port: AdminPort, turns: TurnProbe) {
    this.nodes = nodes;
    this.port = port;
    this.turns = turns;
  }

  async load({ connections, sessions }: Size, dataDir: string): Promise<void> {
    const { nodes, connected } = this;
    process.stderr.write(`${formatNumber(sessions)} sessions, ${formatNumber(connections)} connections\n`);
    await restoreSessions(dataDir, sessions);
    this.sessions = sessions;
    await publish(nodes[0]!.port, QUEUED, at => topicOf((at * at) % sessions), false);
    while (connected.length < connections) {
      const fresh = Array.from(
        { length: Math.min(CONNECTS_AT_ONCE, connections - connected.length) },
        (_, at) => {
          const number = connected.length + at;
          // The ids lie among those of the stored sessions, so that each page has both.
          return new Client(nodes[number % NODES]!.port, `device-${number}-live`, true);
        },
      );
      await Promise.all(fresh.map(client => client.atMost(0)));
      connected.push(...fresh);
    }
    await sleep(SETTLE_MS);
  }

  private ask(target: string): Promise<Page<ClientRow>> {
    return requestAdmin(this.port, 'GET', `/api/v1${target}`);
  }

  private async medianMs(target: string): Promise<number> {
    const times: number[] = [];
    while (times.length < REPEATS) times.push(await timed(() => this.ask(target)));
    return median(times);
  }

  /** Reads the whole list, checks that it is complete, and returns the time of each page. */
  private async pageThrough(): Promise<number[]> {
    const times: number[] = [];
    let count = 0;
    let cursor: string | undefined;
    do {
      const startMs = performance.now();
      const page = await this.ask(withQuery('/clients', { cursor }));
      times.push(performance.now() - startMs);
      count += page.items.length;
      cursor = page.cursor;
    } while (cursor !== undefined);
    const expected = this.sessions + this.connected.length;
    if (count !== expected) throw new Error(`the list has ${count} clients instead of ${expected}`);
    return times;
  }

  async measure(): Promise<Figure[]> {
    let pages: number[] = [];
    return [
      ['first page of 100', 200, await this.medianMs('/clients')],
      ['one client', 200, await this.medianMs('/clients/device-1-live')],
      ['search by prefix', 200, await this.medianMs('/clients?prefix=device-2')],
      [
        'receivers of a topic',
        undefined,
        await this.medianMs(withQuery('/receivers', { topic: topicOf(7) })),
      ],
      ...turnFigures('without requests', undefined, await this.turns.longest(() => sleep(SETTLE_MS))),
      ...turnFigures(
        'while all pages are read',
        20,
        await this.turns.longest(async () => (pages = await this.pageThrough())),
      ),
      ['a page of the whole list', undefined, median(pages)],
      ['largest queues', undefined, await timed(() => this.ask('/largest-queues'))],
    ];
  }

  /** Lets each device publish on `visits` nodes, and resets its sockets. */
  private async visit({ devices, visits }: Size): Promise<void> {
    let next = 0;
    const visitInTurn = async () => {
      for (let at = next++; at < devices * visits; at = next++) {
        if (at % PROGRESS_VISITS === 0)
          process.stderr.write(
            `${formatNumber(at)} of ${formatNumber(devices * visits)} visits of devices\n`,
          );
        const number = at % devices;
        const { port } = this.nodes[(number + Math.floor(at / devices)) % NODES]!;
        const client = new Client(port, `device-${number}-gone`, true);
        await roundTrip(client);
        client.socket.resetAndDestroy();
      }
    };
    await Promise.all(Array.from({ length: CONNECTS_AT_ONCE }, visitInTurn));
    await sleep(SETTLE_MS);
  }

  async measureDevices(size: Size): Promise<Figure[]> {
    for (const client of this.connected) await roundTrip(client);
    await this.visit(size);
    let rankings: Figure[] = [];
    const turn = await this.turns.longest(
      async () => (rankings = await measureRankings('gone', size.devices, this.port, this.nodes[0]!.port)),
    );
    return [
      ...rankings,
      ...turnFigures('during these rankings', undefined, turn),
      ['history of one device', 200, await this.medianMs('/devices/device-1-gone')],
      ...(await measureRules(
        'gone',
        this.port,
        this.nodes[0]!.port,
        this.nodes.map(({ pid }) => pid),
      )),
    ];
  }

  async measureFrozen(): Promise<Figure> {
    const { pid } = this.nodes.at(-1)!;
    process.kill(pid, 'SIGSTOP');
    try {
      const startMs = performance.now();
      const { missing } = await this.ask('/clients');
      if (missing.join() !== `n${NODES - 1}`) throw new Error(`the list names [${missing}] as missing`);
      return ['first page with one node frozen, which it names', 2_000, performance.now() - startMs];
    } finally {
      process.kill(pid, 'SIGCONT');
    }
  }

  close(): void {
    for (const client of this.connected) client.end();
  }
}

/** Ranks `count` devices in each way, while another client of the asked node connects and publishes again and again. */
async function measureRankings(
  state: 'gone' | 'connected',
  count: number,
  admin: AdminPort,
  mqttPort: number,
): Promise<Figure[]> {
  const figures: Figure[] = [];
  const rank = async () => {
    for (const view of ['overdue', 'gone', 'silent', 'reconnecting', 'messages-in']) {
      const startMs = performance.now();
      const { total, warnings = [] } = await requestAdmin<DeviceRanking>(
        admin,
        'GET',
        `/api/v1/devices?view=${view}`,
      );
      figures.push([`ranking "${view}" of ${state} devices`, 2_000, performance.now() - startMs]);
      const expected = view === (state === 'gone' ? 'gone' : 'silent') ? count : 0;
      if (total < expected || warnings.length > 0)
        throw new Error(`"${view}" has ${total} devices. ${warnings.join(' ')}`);
    }
  };
  // The first request to a node loads its API.
  await requestAdmin(admin, 'GET', '/api/v1/session');
  const { connectMs, publishMs } = await longestWaits(mqttPort, rank);
  return [
    ...figures,
    ['  longest wait for a CONNACK meanwhile', 100, connectMs],
    ['  longest wait for a PUBACK meanwhile', 100, publishMs],
  ];
}

/** Sets rules that cover all devices, and measures what the checks add to the CPU time of all nodes together. */
async function measureRules(
  state: 'gone' | 'connected',
  admin: AdminPort,
  mqttPort: number,
  pids: readonly number[],
): Promise<Figure[]> {
  const cpuMsPerSecond = async (ms: number) => {
    const cpuSeconds = () => pids.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0);
    const before = cpuSeconds();
    await sleep(ms);
    return ((cpuSeconds() - before) * 1e6) / ms;
  };
  const setRule = (body: object) => requestAdmin(admin, 'PUT', '/api/v1/overdue-rules', body);
  const { counts, total } = await requestAdmin<DeviceRanking>(admin, 'GET', '/api/v1/devices?view=silent');
  for (let at = 1; at < RULES; at++) await setRule({ prefix: `device-${at}`, exempt: true });
  await sleep(SETTLE_MS);
  const idle = await cpuMsPerSecond(IDLE_MS);
  const { publishMs } = await longestWaits(mqttPort, async () => {
    for (let at = 0; at < RULES; at++)
      await setRule({ prefix: at === 0 ? '' : `device-${at}`, periodSeconds: 3_600 });
    await sleep(2 * SETTLE_MS);
  });
  const devices = counts.gone + counts.neverPublished + total;
  // This time contains exactly one check.
  const busy = await cpuMsPerSecond(checkIntervalMs(3_600, devices));
  return [
    [`CPU per second that ${RULES} rules add, with ${state} devices`, 20, busy - idle],
    ['  CPU per second without rules', undefined, idle],
    ['  longest wait for a PUBACK during a check', 100, publishMs],
  ];
}

/** Ranks devices that are all connected to one node. They have no sockets, and so need no open files. */
async function measureConnected({ devices }: Size): Promise<Figure[]> {
  process.stderr.write(`${formatNumber(devices)} connected devices on a lone node\n`);
  const fleetFile = path.join(import.meta.dirname, 'fleet-day/thread-fleet.js');
  const shape = shapeOf(2);
  const node = await FleetNode.start({ root: ROOT, bundle: 'dist/bundle', fleetFile, shape, settings: [] });
  try {
    const devicesPerThread = Math.ceil(devices / shape.mqtt);
    const day = await Day.begin(node, {
      devicesPerThread,
      threads: shape.mqtt,
      atOnce: 1_000,
      stepSecondsMax: 300,
    });
    await day.connect();
    await day.report();
    await day.end();
    await sleep(SETTLE_MS);
    const admin = adminOf(path.join(node.directory, 'data'));
    return [
      ...(await measureRankings('connected', devices, admin, node.ports.own)),
      ...(await measureRules('connected', admin, node.ports.own, [node.pid])),
    ];
  } finally {
    await node.stop();
    rmSync(node.directory, { recursive: true, force: true });
  }
}

function adminOf(dataDir: string): AdminPort {
  return findAdmin(loadConfig({ set: [`node.dataDir=${dataDir}`], env: {} }), {});
}

function turnFigures(when: string, goalMs: number | undefined, { cpuMs, wallMs }: LongestTurn): Figure[] {
  return [
    [`longest turn ${when}`, goalMs, cpuMs],
    ['  with the wait for a free core', undefined, wallMs],
  ];
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now();
  await work();
  return performance.now() - startMs;
}

/** Starts a cluster of the given size in `directory`, and returns its figures. */
async function measureAt(size: Size, directory: string, turns: TurnProbe): Promise<Figure[]> {
  const nodes = await ClusterNode.make(directory, NODES);
  const dataDir = path.join(directory, '0');
  let bench: Bench | undefined;
  try {
    await Promise.all(nodes.map(node => node.start()));
    await sleep(SETTLE_MS);
    bench = new Bench(nodes, adminOf(dataDir), turns);
    await bench.load(size, dataDir);
    return [...(await bench.measure()), ...(await bench.measureDevices(size)), await bench.measureFrozen()];
  } finally {
    bench?.close();
    await Promise.all(nodes.map(node => node.stop()));
  }
}

export async function measureClients(args: readonly string[]): Promise<void> {
  const size = new Command('perf clients')
    .description("Measures an operator's requests on three nodes. It needs an open file for each connection.")
    .option('--connections <n>', 'connected clients', Number, 15_000)
    .option('--sessions <n>', 'stored sessions without a connection', Number, 500_000)
    .option('--devices <n>', 'devices in the rankings', Number, 200_000)
    .option('--visits <n>', 'nodes on which each gone device has been', Number, 1)
    .parse(args, { from: 'user' })
    .opts<Size>();
  const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-clients-'));
  const turns = new TurnProbe(directory);
  const machine = machineLine(describeMachine());
  try {
    const small = {
      ...size,
      devices: Math.ceil(size.devices / 10),
      connections: Math.ceil(size.connections / 10),
      sessions: Math.ceil(size.sessions / 10),
    };
    const tenth = await measureAt(small, path.join(directory, 'tenth'), turns);
    const full = await measureAt(size, path.join(directory, 'full'), turns);
    tenth.push(...(await measureConnected(small)));
    full.push(...(await measureConnected(size)));
    const rows = full.map(([title, goalMs, ms], at) => [
      title,
      ...[tenth[at]![2], ms, goalMs].map(figure => (figure === undefined ? '' : formatNumber(figure))),
      goalMs === undefined ? '' : ms < goalMs ? 'met' : 'MISSED',
    ]);
    const head = ['milliseconds', 'at a tenth', 'at full size', 'goal', ''];
    process.stdout.write(`${machine}\n\n${alignedTable(head, [0, 4], rows)}\n`);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
