import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Config } from '../../../broker/config/config.js';
import { parseAddress } from '../../../cluster/underlay/io/address.js';
import type { Address } from '../../../cluster/underlay/message.js';
import type { Log } from '../../../common/base/env.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import type { Closable } from '../../../common/base/scope.js';

const FILE = 'members.json';
const CHECK_MS = 1_000;

/**
 * Saves the addresses of the cluster's members in the data directory, so that the nodes find each other after a stop of
 * all of them even if no seed returns with its data.
 *
 * The addresses count only for the `cluster.env` and `cluster.seeds` with which they were saved. An operator who changes
 * these, for example for a copy of the directory, wants the node to look elsewhere.
 */
export class MembersFile implements Closable {
  /** The addresses that the previous run has saved. */
  readonly addresses: readonly Address[];
  private readonly file: string;
  private readonly cluster: { readonly env: string; readonly seeds: readonly string[] };
  private readonly log: Log;
  private current: (() => readonly Address[]) | undefined;
  private saved = '';
  private hasFailed = false;
  private writing: Promise<void> | undefined;
  private timer: NodeJS.Timeout | undefined;

  /** The caller must hold the lock of the data directory. */
  constructor(dataDir: string, { env, seeds }: Pick<Config['cluster'], 'env' | 'seeds'>, log: Log) {
    this.file = join(dataDir, FILE);
    this.cluster = { env, seeds: seeds.toSorted() };
    this.log = log;
    this.addresses = this.read();
  }

  private read(): Address[] {
    try {
      this.saved = readFileSync(this.file, 'utf8');
      const { env, seeds, addresses } = JSON.parse(this.saved);
      if (JSON.stringify({ env, seeds }) !== JSON.stringify(this.cluster)) return [];
      return addresses.filter((address: Address) => parseAddress(address) !== undefined);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT')
        this.log.warn(
          { file: this.file, err: error },
          'cannot read the saved members; only the seeds are asked',
        );
      return [];
    }
  }

  /** Saves the result of `current` whenever it has changed. */
  follow(current: () => readonly Address[]): void {
    this.current = current;
    this.timer = setInterval(() => {
      this.writing ??= this.save().finally(() => (this.writing = undefined));
    }, CHECK_MS);
  }

  private async save(): Promise<void> {
    if (this.current === undefined) return;
    const text = `${JSON.stringify({ ...this.cluster, addresses: this.current() })}\n`;
    if (text === this.saved) return;
    try {
      await writeDurably(this.file, text);
      this.saved = text;
      this.hasFailed = false;
    } catch (error) {
      if (!this.hasFailed)
        this.log.warn(
          { file: this.file, err: error },
          'cannot save the members of the cluster; check the free space and permissions of the data directory',
        );
      this.hasFailed = true;
    }
  }

  async close(): Promise<void> {
    clearInterval(this.timer);
    await this.writing;
    await this.save();
  }
}
