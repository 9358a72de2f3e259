import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { ClusterNode } from '../cluster-node.js';
import { Nodes } from '../large/nodes.js';
import { ROOT } from '../targets.js';
import { type HostLimits, LoopDisk, MemoryGroup } from './host-limits.js';
import { Volume, type VolumeName } from './volume.js';

const WAIT_MS = 600_000;

/** Nodes in a temporary directory, each on a volume of its own. */
export class VolumeNodes extends Nodes {
  readonly volumes: readonly Volume[];
  /** Has one group for each node, or none without a memory limit. */
  private readonly groups: readonly MemoryGroup[];

  private constructor(all: readonly ClusterNode[], directory: string, root: string, groups: MemoryGroup[]) {
    super(all, directory, WAIT_MS);
    this.groups = groups;
    this.volumes = all.map((_, at) => new Volume(this.dataDirOf(at), root));
    for (const [at, node] of all.entries()) node.env = this.volumes[at]!.env;
  }

  /**
   * Passes nodes that have not started yet to `use`, and removes them afterwards. `root` is this checkout. The memory limit
   * applies from `limitMemory` on.
   */
  static async with<T>(
    count: number,
    settings: readonly string[],
    use: (nodes: VolumeNodes) => Promise<T>,
    root = ROOT,
    { memoryMib, readAheadKib }: HostLimits = {},
  ): Promise<T> {
    const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-volumes-'));
    const all = await ClusterNode.make(directory, count, () => settings, root);
    const groups: MemoryGroup[] = [];
    let disk: LoopDisk | undefined;
    const kill = () => Promise.all(all.map(node => node.stop('SIGKILL')));
    const remove = () => {
      void kill();
      for (const group of groups) group.remove();
      disk?.remove();
      rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
    };
    process.once('exit', remove);
    try {
      if (readAheadKib !== undefined) disk = new LoopDisk(directory, readAheadKib);
      if (memoryMib !== undefined) for (const _ of all) groups.push(new MemoryGroup(memoryMib, directory));
      return await use(new VolumeNodes(all, directory, root, groups));
    } finally {
      await kill();
      process.off('exit', remove);
      remove();
    }
  }

  get hasMemoryLimit(): boolean {
    return this.groups.length > 0;
  }

  /** Applies the limit to all later starts. The nodes must be stopped. */
  limitMemory(): void {
    for (const [at, group] of this.groups.entries()) {
      this.all[at]!.launcher = group.launcher;
      // A cached page counts for the group that has read it first.
      this.emptyPageCache(at);
    }
  }

  override async start(at: number, ...set: string[]): Promise<number> {
    const tookMs = await super.start(at, ...set);
    const { launcher, pid } = this.all[at]!;
    if (launcher.length > 0) this.groups[at]!.verify(pid);
    return tookMs;
  }

  emptyPageCache(at = 0): void {
    for (const file of this.dataFiles(at))
      execFileSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none']);
  }

  get ports(): number[] {
    return this.all.map(({ port }) => port);
  }

  /** Starts the built checkout `root` on all nodes, without limits. */
  async startAll(root: string): Promise<void> {
    this.reset('local');
    for (const node of this.all) node.root = root;
    await Promise.all(this.all.map((_, at) => this.start(at)));
    if (this.all.length > 1) await this.untilWell();
  }

  async stopAll(): Promise<void> {
    await Promise.all(this.all.map(node => node.stop()));
  }

  reset(name: VolumeName): void {
    for (const volume of this.volumes) volume.reset(name);
  }

  /** Returns the data files of a node's stores. */
  dataFiles(at = 0): string[] {
    const folder = this.dataDirOf(at);
    return (existsSync(folder) ? readdirSync(folder, { recursive: true, encoding: 'utf8' }) : [])
      .filter(name => path.basename(name) === 'data.mdb')
      .map(name => path.join(folder, name));
  }

  dataBytes(): number {
    return this.dataFiles().reduce((sum, file) => sum + statSync(file).size, 0);
  }
}
