/** Three nodes with one configuration file, and what an operator or an accident does to them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect } from 'vitest';
import { ApiClient } from '../../e2e/api-client.js';
import { type ClusterHost, expectReplicated, expectWhole, useCluster } from '../../e2e/cluster-host.js';

export class Site {
  readonly hosts: readonly ClusterHost[];
  private readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-backlogs-'));
  private readonly file = join(this.folder, 'shoalmq.yaml');
  private config = {};
  private group = 'default';

  /** The nodes run for the tests of the surrounding block. */
  constructor() {
    this.write({});
    this.hosts = useCluster({}, { SHOALMQ_CONFIG: this.file, SHOALMQ_TIME_SCALE: '0.33' });
    afterAll(() => rmSync(this.folder, { recursive: true }));
  }

  /** Sends a request that must succeed, and returns the body of its answer. */
  async ask(line: string, body?: object, host = this.hosts[0]!) {
    const answer = await new ApiClient(host.broker).send(line, body);
    expect(answer.status, `${line}: ${JSON.stringify(answer.body)}`).toBeLessThan(300);
    return answer.body;
  }

  /** Returns the payloads on all pages of a list of messages. `path` ends with `?` or `&`. */
  async payloads(path: string): Promise<string[]> {
    const all: string[] = [];
    for (let next = ''; ;) {
      const { items, cursor } = await this.ask(`GET ${path}limit=1000${next}`);
      for (const { payloadBase64 } of items) all.push(Buffer.from(payloadBase64, 'base64').toString());
      if (cursor === undefined) return all;
      next = `&cursor=${encodeURIComponent(cursor)}`;
    }
  }

  async reload(config: object): Promise<void> {
    this.write((this.config = config));
    for (const host of this.hosts) await this.ask('POST /api/v1/config/reload', undefined, host);
  }

  /** Moves the default tenant to the other group of stores. */
  async move(): Promise<void> {
    this.group = this.group === 'default' ? 'gold' : 'default';
    await this.run('traffic', 'place', 'default', this.group);
  }

  async killAndRestart(victims: readonly ClusterHost[], meanwhile: () => unknown): Promise<void> {
    await Promise.all(victims.map(({ broker }) => broker.kill9()));
    await meanwhile();
    await Promise.all(victims.map(({ broker }) => broker.launch()));
    await expectWhole(this.hosts);
    await expectReplicated(this.hosts);
  }

  /** Makes a backup, destroys the cluster, and restores the backup to a new one. */
  async restore(): Promise<void> {
    const backup = join(this.folder, 'backup');
    await this.run('backup', backup);
    await this.killAndRestart(this.hosts, () => {
      for (const { dataDir } of this.hosts) rmSync(dataDir, { recursive: true });
      this.write({});
    });
    await this.run('restore', '--no-pause-bridges', backup);
    await this.reload(this.config);
    this.group = 'default';
    rmSync(backup);
  }

  private async run(...args: string[]): Promise<void> {
    const { code, stderr } = await this.hosts[0]!.run(...args);
    expect(code, stderr).toBe(0);
  }

  private write(config: object): void {
    writeFileSync(this.file, JSON.stringify({ storage: { groups: ['gold'] }, ...config }));
  }
}
