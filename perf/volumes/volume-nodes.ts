import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { ClusterNode } from '../cluster-node.js';
import { Nodes } from '../large/nodes.js';
import { ROOT } from '../targets.js';
import { Volume, type VolumeName } from './volume.js';

const WAIT_MS = 600_000;

/** Nodes in a temporary directory, each on a volume of its own. */
export class VolumeNodes extends Nodes {
  readonly volumes: readonly Volume[];

  private constructor(all: readonly ClusterNode[], directory: string, root: string) {
    super(all, directory, WAIT_MS);
    this.volumes = all.map((_, at) => new Volume(this.dataDirOf(at), root));
    for (const [at, node] of all.entries()) node.env = this.volumes[at]!.env;
  }

  /** Passes nodes that have not started yet to `use`, and removes them afterwards. `root` is this checkout. */
  static async with<T>(
    count: number,
    settings: readonly string[],
    use: (nodes: VolumeNodes) => Promise<T>,
    root = ROOT,
  ): Promise<T> {
    const directory = mkdtempSync(path.join(tmpdir(), 'shoalmq-perf-volumes-'));
    const all = await ClusterNode.make(directory, count, () => settings, root);
    const kill = () => Promise.all(all.map(node => node.stop('SIGKILL')));
    const remove = () => {
      void kill();
      rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
    };
    process.once('exit', remove);
    try {
      return await use(new VolumeNodes(all, directory, root));
    } finally {
      await kill();
      process.off('exit', remove);
      remove();
    }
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

  /** Returns the data files of the first node's stores. */
  dataFiles(): string[] {
    return readdirSync(this.dataDirOf(0), { recursive: true, encoding: 'utf8' })
      .filter(name => path.basename(name) === 'data.mdb')
      .map(name => path.join(this.dataDirOf(0), name));
  }

  dataBytes(): number {
    return this.dataFiles().reduce((sum, file) => sum + statSync(file).size, 0);
  }
}
