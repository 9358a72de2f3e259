import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Log } from '../../../common/base/env.js';
import { writeDurably } from '../../../common/base/io/durable-file.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import {
  decodeOverrides,
  encodeOverrides,
  NO_OVERRIDES,
  RULES_KEY,
  type RuleOverrides,
} from '../../../storage/kv/balance/rules-entry.js';
import type { Publication, StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';

/** Reads and publishes the cluster's storage rules. */
export interface RulesSource {
  readonly statuses: StoreStatuses;
  saveRules?: (() => Promise<void>) | undefined;
  publish(changes: readonly Publication[]): void;
}

const FILE = 'kv-rules.json';
const CHECK_MS = 1_000;

/**
 * Saves the operators' changes to the storage rules in the data directory, because the shared map is lost when all
 * nodes stop. It publishes the rules again when the map lacks them. If the file cannot be written, an error is logged:
 * the rules stay in effect but may not survive a restart.
 */
export class RulesFile implements Closable {
  private readonly file: string;
  private readonly kv: RulesSource;
  private readonly log: Log;
  private saved = NO_OVERRIDES;
  private writing = Promise.resolve();
  private readonly timer: Closable;

  /** `isMapReady` returns whether the shared map exists, or the node is standalone and will never have one. */
  constructor(dataDir: string, kv: RulesSource, log: Log, isMapReady: () => boolean) {
    this.file = join(dataDir, FILE);
    this.kv = kv;
    this.log = log;
    this.read();
    kv.saveRules = () => this.save();
    this.timer = everyTick(CHECK_MS, () => {
      if (isMapReady()) this.sync();
    });
  }

  private read(): void {
    let bytes: Uint8Array;
    try {
      bytes = readFileSync(this.file);
    } catch {
      return;
    }
    const overrides = decodeOverrides(bytes);
    if (overrides === undefined)
      this.log.warn({ file: this.file }, 'the rules file has an unknown format and is ignored');
    else if (this.kv.statuses.restoreOverrides(overrides)) this.saved = overrides;
  }

  sync(): void {
    const { statuses } = this.kv;
    void this.save();
    if (statuses.areOverridesUnpublished)
      this.kv.publish([{ key: RULES_KEY, bytes: encodeOverrides(statuses.overrides) }]);
  }

  /** Resolves when the present rules are on the disk, or the attempt has failed. */
  private save(): Promise<void> {
    const { overrides } = this.kv.statuses;
    if (overrides.atMs > this.saved.atMs) {
      this.saved = overrides;
      this.writing = this.writing.then(() => this.write(overrides));
    }
    return this.writing;
  }

  private async write(overrides: RuleOverrides): Promise<void> {
    try {
      await writeDurably(this.file, encodeOverrides(overrides));
    } catch (error) {
      this.log.error(
        { file: this.file, err: error },
        'cannot save the storage rules; they stay in effect but may be lost when all nodes stop',
      );
    }
  }

  close(): Promise<void> {
    this.timer.close();
    this.kv.saveRules = undefined;
    return this.save();
  }
}
