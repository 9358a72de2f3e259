/**
 * A private network for a suite. Each host has a namespace, and one more namespace holds the bridge that joins them, so
 * nothing touches the machine's own network. Cuts and packet loss are iptables rules inside the hosts' namespaces. All
 * names contain the id of the process that made them, so the next run can remove what a killed run has left.
 */
import { execFile } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const execute = promisify(execFile);

const MARK = 'shoalmq-netns';
const SUBNET_BITS = 24;
/** The hosts are in this part of the subnet and the bridge is outside it, so no rule drops the test's own queries. */
const HOSTS = '10.83.0.0/25';
const BRIDGE_IP = '10.83.0.254';
const COMMAND_TIMEOUT_MS = 20_000;
/** iptables waits this long if another process holds its lock. */
const LOCK_SECONDS = '10';

export const ipOf = (host: number) => `10.83.0.${host}`;

async function run(file: string, ...args: string[]): Promise<string> {
  return (await execute(file, args, { timeout: COMMAND_TIMEOUT_MS })).stdout;
}

const iptablesIn = (namespace: string, ...rule: string[]) =>
  run('ip', 'netns', 'exec', namespace, 'iptables', '-w', LOCK_SECONDS, ...rule);

/** The namespace and address of one host. */
export interface Place {
  readonly namespace: string;
  readonly ip: string;
  /** The name of the bridge's end of the host's veth pair. */
  readonly plug: string;
}

export class Network {
  /** A directory for the suite's files. It is removed with the network. */
  readonly files: string;
  readonly bridge: string;
  private readonly id: string;
  private readonly places: Place[] = [];

  private constructor(id: string) {
    this.id = id;
    this.files = join(tmpdir(), id);
    this.bridge = `${id}-bridge`;
  }

  /** Removes what killed runs have left, and returns a network without hosts. */
  static async make(): Promise<Network> {
    await sweep();
    const network = new Network(`${MARK}-${process.pid}-${startOf(process.pid)}`);
    try {
      await network.build();
    } catch (error) {
      await network.close();
      throw error;
    }
    return network;
  }

  private async build(): Promise<void> {
    mkdirSync(this.files, { recursive: true });
    const { bridge } = this;
    await run('ip', 'netns', 'add', bridge);
    await run('ip', '-n', bridge, 'link', 'set', 'lo', 'up');
    await run('ip', '-n', bridge, 'link', 'add', 'br0', 'type', 'bridge');
    await run('ip', '-n', bridge, 'addr', 'add', `${BRIDGE_IP}/${SUBNET_BITS}`, 'dev', 'br0');
    await run('ip', '-n', bridge, 'link', 'set', 'br0', 'up');
  }

  /** Adds a host that is not plugged in yet. Two hosts may share an address if only one is plugged in at a time. */
  async add(name: string, host: number): Promise<Place> {
    const { bridge } = this;
    const place = { namespace: `${this.id}-${name}`, ip: ipOf(host), plug: name };
    const { namespace, ip, plug } = place;
    const hardware = `02:00:0a:53:00:${host.toString(16).padStart(2, '0')}`;
    await run('ip', 'netns', 'add', namespace);
    this.places.push(place);
    const cable = ['name', plug, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace];
    await run('ip', '-n', bridge, 'link', 'add', ...cable);
    await run('ip', '-n', bridge, 'link', 'set', plug, 'master', 'br0');
    await run('ip', '-n', namespace, 'link', 'set', 'lo', 'up');
    await run('ip', '-n', namespace, 'link', 'set', 'eth0', 'address', hardware);
    await run('ip', '-n', namespace, 'addr', 'add', `${ip}/${SUBNET_BITS}`, 'dev', 'eth0');
    await run('ip', '-n', namespace, 'link', 'set', 'eth0', 'up');
    return place;
  }

  async plugIn({ plug }: Place): Promise<void> {
    await run('ip', '-n', this.bridge, 'link', 'set', plug, 'up');
  }

  async unplug({ plug }: Place): Promise<void> {
    await run('ip', '-n', this.bridge, 'link', 'set', plug, 'down');
  }

  /** Drops all packets from `sources` to the given host. The opposite direction stays open. */
  async dropFrom({ namespace }: Place, sources: readonly Place[]): Promise<void> {
    for (const { ip } of sources) await iptablesIn(namespace, '-A', 'INPUT', '-s', ip, '-j', 'DROP');
  }

  /** Drops all packets of `protocol` between `place` and `others`, in both directions. */
  async block(protocol: 'udp' | 'tcp', place: Place, others: readonly Place[]): Promise<void> {
    const drop = (at: Place, from: Place) =>
      iptablesIn(at.namespace, '-A', 'INPUT', '-s', from.ip, '-p', protocol, '-j', 'DROP');
    for (const other of others) await Promise.all([drop(place, other), drop(other, place)]);
  }

  /** Lets all packets of `protocol` through the present cuts. */
  async allow(protocol: 'udp' | 'tcp'): Promise<void> {
    for (const { namespace } of this.places)
      await iptablesIn(namespace, '-I', 'INPUT', '-p', protocol, '-j', 'ACCEPT');
  }

  /** Cuts both directions between the two groups. */
  async cut(left: readonly Place[], right: readonly Place[]): Promise<void> {
    await Promise.all([
      ...left.map(place => this.dropFrom(place, right)),
      ...right.map(place => this.dropFrom(place, left)),
    ]);
  }

  /** Randomly drops this share of the packets that reach the given host from other hosts. */
  async lose({ namespace }: Place, share: number): Promise<void> {
    await iptablesIn(namespace, '-A', 'INPUT', '-i', 'eth0', '-s', HOSTS, ...randomly(share), '-j', 'DROP');
  }

  /** Returns how many packets the given host has dropped since the last `heal`. */
  async dropped({ namespace }: Place): Promise<number> {
    const rules = await iptablesIn(namespace, '-L', 'INPUT', '-v', '-n', '-x');
    return [...rules.matchAll(/^ *(\d+) +\d+ +DROP /gm)].reduce((sum, [, count]) => sum + Number(count), 0);
  }

  /** Removes all cuts and all packet loss. */
  async heal(): Promise<void> {
    await Promise.all(this.places.map(({ namespace }) => iptablesIn(namespace, '-F', 'INPUT')));
  }

  /** Kills the processes that still run in the network, and removes it. */
  async close(): Promise<void> {
    await remove(name => name.startsWith(`${this.id}-`));
    if (process.env.E2E_KEEP === undefined) rmSync(this.files, { recursive: true, force: true });
  }
}

function randomly(share: number): string[] {
  return ['-m', 'statistic', '--mode', 'random', '--probability', String(share)];
}

// -- Support on this machine -------------------------------------------------------------------------------

/** Returns why this machine cannot make such a network, or undefined if it can. */
export async function whyNoNamespaces(): Promise<string | undefined> {
  if (process.platform !== 'linux') return 'there are network namespaces on Linux only';
  if (process.getuid?.() !== 0) return 'only root may make network namespaces';
  for (const [file, packet] of [
    ['ip', 'iproute2'],
    ['iptables', 'iptables'],
  ] as const) {
    const found = await run(file, '-V').then(
      () => true,
      () => false,
    );
    if (!found) return `there is no ${file} (Debian: ${packet})`;
  }
  return tryAllCommands();
}

/** Tries each command that the suites use, because a container may allow namespaces but no bridges or rules in them. */
async function tryAllCommands(): Promise<string | undefined> {
  let network: Network | undefined;
  try {
    network = await Network.make();
    const place = await network.add('try', 1);
    await network.plugIn(place);
    await network.dropFrom(place, [place]);
    await network.lose(place, 0.5);
    await network.heal();
    return undefined;
  } catch (error) {
    const { cmd, stderr, message } = error as Error & { cmd?: string; stderr?: string };
    return `this failed: ${cmd ?? ''}: ${(stderr ?? message).trim().split('\n', 1)[0]}`;
  } finally {
    await network?.close();
  }
}

// -- Cleanup after killed runs -----------------------------------------------------------------------------

/**
 * Returns the start time of a process in clock ticks since boot, which tells apart two processes with the same id.
 * Returns an empty string if there is no such process.
 */
function startOf(pid: number | string): string {
  try {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
      .replace(/^.*\) /s, '')
      .split(' ');
    return fields[19] ?? '';
  } catch {
    return '';
  }
}

/** Returns whether `name` was made by a process that has ended. */
function isOrphan(name: string): boolean {
  const [, pid, start] = new RegExp(`^${MARK}-(\\d+)-(\\d+)(?:-|$)`).exec(name) ?? [];
  return pid !== undefined && startOf(pid) !== start;
}

async function sweep(): Promise<void> {
  await remove(isOrphan);
  for (const name of readdirSync(tmpdir()))
    if (isOrphan(name)) rmSync(join(tmpdir(), name), { recursive: true, force: true });
}

async function list(): Promise<string[]> {
  return (await run('ip', 'netns', 'list')).split('\n').map(line => line.split(' ', 1)[0]!);
}

async function remove(isSelected: (namespace: string) => boolean): Promise<void> {
  for (const name of (await list()).filter(isSelected)) {
    try {
      for (const pid of (await run('ip', 'netns', 'pids', name)).split('\n').filter(Boolean))
        end(Number(pid));
      await run('ip', 'netns', 'del', name);
    } catch (error) {
      // Another run may sweep at the same time.
      if ((await list()).includes(name)) throw error;
    }
  }
}

function end(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The process has already ended.
  }
}
