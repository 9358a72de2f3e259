/** Simulates a container that a node shares with another program, by the files of a control group. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { Container } from './scene.js';

const MIB = 2 ** 20;
const NODE_MIB = 128;

export class SimulatedContainer {
  private readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-cgroup-'));
  private readonly container: Container;
  /** A node with this environment runs in the container. */
  readonly env = {
    E2E_CGROUP: this.folder,
    NODE_OPTIONS: `--require "${resolve('test/long/release/scenes/container.cjs')}"`,
  };

  constructor(container: Container) {
    this.container = container;
    writeFileSync(join(this.folder, 'memory.max'), String(container.limitMib * MIB));
    writeFileSync(join(this.folder, 'memory.high'), 'max');
    this.setNeighbour(false);
  }

  setNeighbour(isRunning: boolean): void {
    const usedMib = isRunning ? this.container.limitMib - this.container.freeMib : NODE_MIB;
    const path = join(this.folder, 'memory.stat');
    writeFileSync(`${path}.new`, `anon ${usedMib * MIB}\nshmem 0\nsock 0\nkernel 0\n`);
    renameSync(`${path}.new`, path);
  }

  remove(): void {
    rmSync(this.folder, { recursive: true });
  }
}
