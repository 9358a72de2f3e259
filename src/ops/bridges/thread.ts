import type { Closable } from '../../base/scope.js';
import type { BridgeRunner, RunnerOptions } from '../../bridge/io/runner.js';
import type { Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';

/** The bridges of one mqtt thread. Their code is loaded when the thread gets its first one. */
export class ThreadBridges implements Closable {
  private readonly options: RunnerOptions;
  private runner: Promise<BridgeRunner> | undefined;

  constructor(config: Config, options: Omit<RunnerOptions, 'origin'>) {
    this.options = { ...options, origin: isClustered(config) ? config.cluster.env : config.node.name };
  }

  async assign(bridges: Bridges): Promise<void> {
    this.runner ??= import('../../bridge/io/runner.js').then(loaded => new loaded.BridgeRunner(this.options));
    (await this.runner).assign(bridges);
  }

  async close(): Promise<void> {
    (await this.runner)?.assign({});
  }
}
