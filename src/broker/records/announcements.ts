/**
 * Detects announcements of changed records that have not arrived. That happens when the sender has taken this node for
 * lost, or when only the path between the two nodes is cut.
 *
 * Each node numbers its announcements. It also publishes the last number by gossip, which travels through any node.
 */
export class Announcements {
  /** For each other node: the number up to which its changes are known here, and the one that it last published. */
  private readonly nodes = new Map<number, { heard: number; published: number; due: number }>();

  /** The caller lists the records when a node joins, which covers the announcements up to `published`. */
  onJoined(node: number, published: number): void {
    this.nodes.set(node, { heard: published, published, due: published });
  }

  onLeft(node: number): void {
    this.nodes.delete(node);
  }

  onPublished(node: number, published: number): void {
    const known = this.nodes.get(node);
    if (known !== undefined) known.published = published;
  }

  /** After a gap the number does not advance, so that `takeMissed` finds the gap. */
  onHeard(node: number, number: number): void {
    const known = this.nodes.get(node);
    if (known?.heard === number - 1) known.heard = number;
  }

  /**
   * Returns true if an announcement is missing that was published before the previous call. The caller must then list
   * the records, which covers all announcements that have been published so far.
   */
  takeMissed(): boolean {
    const all = [...this.nodes.values()];
    const isMissed = all.some(({ heard, due }) => heard < due);
    for (const known of all) {
      known.due = known.published;
      if (isMissed) known.heard = Math.max(known.heard, known.published);
    }
    return isMissed;
  }
}
