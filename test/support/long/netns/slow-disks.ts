/** A cluster in which each node's disk can be slowed down. */
import { NetnsCluster } from '../../cluster/netns/cluster.js';
import type { Place } from '../../cluster/netns/network.js';
import type { NetnsNode } from '../../cluster/netns/node.js';
import type { Settings } from '../../e2e/broker.js';
import { SlowDisk } from '../../e2e/slow-disk.js';

export class SlowDiskCluster extends NetnsCluster {
  protected override nodeAt(name: string, place: Place, set: Settings): NetnsNode {
    const node = super.nodeAt(name, place, set);
    node.env = new SlowDisk(this.network.files, name).env;
    return node;
  }

  /** Makes each flush take half a second, until the returned function is called. */
  slowDown({ name }: NetnsNode): () => void {
    const disk = new SlowDisk(this.network.files, name);
    disk.setDelay(500);
    return () => disk.setDelay(0);
  }
}
