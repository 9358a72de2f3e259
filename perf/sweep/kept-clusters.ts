import { startCluster } from '../cluster-node.js';
import { addressOf, whenLinked } from '../measurement.js';
import type { Transport } from '../scenarios.js';
import type { Running } from '../targets.js';

/** Keeps one cluster of each checkout running for the shapes of one transport, so that its code is compiled only once. */
export class KeptClusters {
  private readonly byRoot = new Map<string | undefined, Running>();
  private transport: Transport | undefined;

  /** Returns the generator's arguments for a checkout's cluster, and whether that has just been started. */
  async open(
    nodes: number,
    root: string | undefined,
    transport: Transport,
  ): Promise<{ load: string[]; isNew: boolean }> {
    if (transport !== this.transport) await this.stop();
    this.transport = transport;
    const isNew = !this.byRoot.has(root);
    if (isNew) this.byRoot.set(root, await startCluster(nodes, { root, transport }));
    const cluster = this.byRoot.get(root)!;
    if (isNew) await whenLinked(cluster);
    return { load: addressOf(cluster, transport), isNew };
  }

  async stop(): Promise<void> {
    for (const cluster of this.byRoot.values()) await cluster.stop();
    this.byRoot.clear();
  }
}
