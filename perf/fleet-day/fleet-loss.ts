/** `npm run perf -- fleet-loss`: the wills of a fleet without sockets (fleet-node.ts) whose node is stopped or killed. */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Command } from 'commander';
import { findAdmin, requestAdmin } from '../../src/admin/api/io/client.js';
import type { RangesReport } from '../../src/admin/ops/storage/ranges.js';
import { loadConfig } from '../../src/broker/config/config.js';
import { STOP_GRACE_MS } from '../../src/common/contract/session-dict.js';
import { describeMachine, machineLine } from '../machine.js';
import { positive, someOf } from '../options.js';
import { formatNumber } from '../report.js';
import { CHOSEN_SHAPE, nameOfShape, shapeOf } from '../shape.js';
import { freePort, ROOT } from '../targets.js';
import { FleetNode, type FleetNodeOptions } from './fleet-node.js';
import type { FleetKind } from './orders.js';
import { StatusWatch } from './status-watch.js';

const SHAPE = CHOSEN_SHAPE ?? shapeOf(2);
const POLL_MS = 200;
/** Repeated wills get this long to arrive. */
const AFTERMATH_MS = 5000;
/** The benchmark learns this much later than a node that its listeners are open. */
const OPENING_MS_MAX = 2000;
const HANDSHAKES_AT_ONCE = 2000;
const ABSENT_SHARE = 0.02;
const FALSE_WILLS_SHARE_MAX = 0.01;

interface Options {
  readonly scenes: readonly string[];
  readonly devices?: number;
  readonly stepSeconds: number;
  readonly set: readonly string[];
  readonly of: string;
}

const say = (text: string) => process.stdout.write(`${text}\n`);
const secondsSince = (ms: number) => `${formatNumber((performance.now() - ms) / 1000)} s`;

/** The nodes of one scene. The fleet begins on the first, and the watch is on the last. */
class Site {
  readonly nodes: FleetNode[] = [];
  readonly watch = new StatusWatch();
  readonly options: Options;

  constructor(options: Options) {
    this.options = options;
  }

  nodeOptions(settings: readonly string[] = []): FleetNodeOptions {
    const { of, set } = this.options;
    const fleetFile = path.join(import.meta.dirname, 'thread-fleet.js');
    return {
      root: path.resolve(of),
      bundle: 'dist/bundle',
      fleetFile,
      shape: SHAPE,
      settings: [...settings, ...set],
    };
  }

  async start(size: number): Promise<void> {
    const ports = await Promise.all(Array.from({ length: size }, () => freePort()));
    const seeds = ports.map(port => `127.0.0.1:${port}`).join();
    const starts = ports.map((port, at) => {
      const ofCluster = [`node.name=n${at}`, `cluster.port=${port}`, `cluster.seeds=${seeds}`, 'rpc.port=0'];
      return FleetNode.start(this.nodeOptions(size > 1 ? ofCluster : []));
    });
    this.nodes.push(...(await Promise.all(starts)));
    if (size > 1) await this.until('the cluster forms', () => this.isFormed());
    await this.watch.connect(this.nodes.at(-1)!.ports.own);
  }

  private async isFormed(): Promise<boolean> {
    const config = loadConfig({ set: [`node.dataDir=${this.nodes[0]!.directory}/data`], env: {} });
    const { ranges } = await requestAdmin<RangesReport>(findAdmin(config, {}), 'GET', '/kv/ranges');
    return ranges.every(
      ({ members }) => members.filter(({ role }) => role === 'voter').length === this.nodes.length,
    );
  }

  /** Connects devices whose ids begin with `name`, and waits until their statuses are acknowledged. Returns their ids. */
  async connect(
    node: FleetNode,
    name: string,
    count: number,
    fleet: FleetKind,
    atOnce = HANDSHAKES_AT_ONCE,
  ): Promise<string[]> {
    const devices = Math.ceil(count / SHAPE.mqtt);
    const ids = Array.from(
      { length: devices * SHAPE.mqtt },
      (_, at) => `${name}${at % SHAPE.mqtt}-${Math.floor(at / SHAPE.mqtt)}`,
    );
    const before = await node.count();
    node.order(thread => ({ kind: 'connect', prefix: `${name}${thread}-`, devices, atOnce, fleet }));
    await this.until(`${formatNumber(ids.length)} devices connect`, async () => {
      const { acknowledged } = await node.count();
      return acknowledged - before.acknowledged >= ids.length;
    });
    return ids;
  }

  async until(step: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    const beganMs = performance.now();
    while (!(await isDone())) {
      if (performance.now() - beganMs > this.options.stepSeconds * 1000)
        return void say(`  ${step}: INCOMPLETE`);
      await sleep(POLL_MS);
    }
    say(`  ${step}: ${secondsSince(beganMs)}`);
  }

  /** Waits for the wills of absent devices, and returns whether each has exactly one. */
  async awaitWills(ids: readonly string[]): Promise<boolean> {
    const { wills } = this.watch;
    await this.until('the wills arrive', () => wills.size >= ids.length && ids.every(id => wills.has(id)));
    await sleep(AFTERMATH_MS);
    const counts = ids.map(id => wills.get(id)?.length ?? 0);
    const [lost, repeated] = [
      counts.filter(count => count === 0).length,
      counts.filter(count => count > 1).length,
    ];
    say(`  of ${formatNumber(ids.length)} wills, ${lost} are lost and ${repeated} are repeated`);
    return lost + repeated === 0;
  }

  async close(): Promise<void> {
    await this.watch.close();
    await Promise.all(this.nodes.map(node => node.stop()));
  }
}

/** The node of a fleet gets SIGTERM, and no device returns. A lone node is started again. */
async function stop(site: Site, size: number): Promise<boolean> {
  const { nodes, watch, options } = site;
  await site.start(size);
  const node = nodes[0]!;
  const ids = await site.connect(node, 'd', options.devices ?? 200_000, 'mixed');
  await site.until('the backend catches up', () => watch.online.size === ids.length);
  let graceBeganMs = performance.now();
  const logged = node.log().length;
  process.kill(node.pid, 'SIGTERM');
  const code = await node.exited;
  say(`  the stop: ${secondsSince(graceBeganMs)}, exit code ${code}`);
  if (code !== 0) say(node.log().slice(logged));
  if (size === 1) {
    const startedMs = performance.now();
    nodes[0] = await FleetNode.start(site.nodeOptions(), node);
    say(`  the next start: ${secondsSince(startedMs)}`);
    graceBeganMs = performance.now() - OPENING_MS_MAX;
    await watch.connect(nodes[0].ports.own);
  }
  const areExact = await site.awaitWills(ids);
  const persistent = ids.filter(id => Number(id.at(-1)) % 2 === 1);
  const early = persistent.filter(id => watch.wills.get(id)?.some(ms => ms < graceBeganMs + STOP_GRACE_MS));
  say(`  ${early.length} wills are early, and ${watch.online.size} devices are still "online"`);
  return code === 0 && areExact && early.length + watch.online.size === 0;
}

/** One of three nodes is killed. Its fleet connects to the two others at once, but some further devices stay away. */
async function kill(site: Site): Promise<boolean> {
  const { nodes, watch, options } = site;
  const { devices = 50_000 } = options;
  await site.start(3);
  const [node, ...others] = nodes as [FleetNode, ...FleetNode[]];
  const half = devices / 2;
  const absent = await site.connect(node, 'absent', devices * ABSENT_SHARE, 'with-status');
  for (const at of others.keys()) await site.connect(node, `half${at}-`, half, 'with-status');
  await site.until('the backend catches up', () => watch.online.size >= devices + absent.length);
  process.kill(node.pid, 'SIGKILL');
  const returns = others.map((other, at) => site.connect(other, `half${at}-`, half, 'with-status', half));
  const returned = (await Promise.all(returns)).flat();
  const areExact = await site.awaitWills(absent);
  const reported = returned.filter(id => watch.wills.has(id)).length;
  const offline = returned.filter(id => !watch.online.has(id)).length;
  say(`  ${reported} returning devices got a will, and ${offline} are still "offline"`);
  return areExact && offline === 0 && reported <= returned.length * FALSE_WILLS_SHARE_MAX;
}

const SCENES: Readonly<Record<string, (site: Site) => Promise<boolean>>> = {
  'stop-lone': site => stop(site, 1),
  'stop-one': site => stop(site, 3),
  'kill-one': kill,
};

export async function measureFleetLoss(args: readonly string[]): Promise<void> {
  const names = Object.keys(SCENES);
  const options = new Command('perf fleet-loss')
    .description(
      'A lone node or one of three is stopped with a fleet that is half clean, or one of three is killed and its persistent ' +
        'fleet returns. The exit code is 1 if wills are lost, early, repeated or false. SHOALMQ_CORES chooses the threads.',
    )
    .option('--scenes <names>', 'the scenes, comma-separated', someOf(names), names)
    .option(
      '--devices <n>',
      'the size of the fleet; the default is 200,000 for a stop and 50,000 for a kill',
      positive,
    )
    .option('--step-seconds <s>', 'the time after which a step counts as incomplete', positive, 600)
    .option('--set <key=value...>', 'settings of the nodes, such as node.reconnectGraceMsMax=0', [])
    .option('--of <directory>', 'the built checkout whose nodes run', ROOT)
    .parse(args, { from: 'user' })
    .opts<Options>();
  say(`${machineLine(describeMachine())}\nnodes with ${nameOfShape(SHAPE)} threads`);
  for (const name of options.scenes) {
    say(name);
    const site = new Site(options);
    const isRight = await SCENES[name]!(site).finally(() => site.close());
    if (!isRight) process.exitCode = 1;
  }
}
