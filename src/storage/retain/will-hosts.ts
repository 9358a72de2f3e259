/** The hosts whose connections may have wills stored with the statuses of one range. It is kept only in memory. */
export class WillHosts {
  readonly ids = new Set<number>();
  /** The hosts of which a status has been replaced by that of another host. The reader removes them. */
  readonly returned = new Set<number>();
  /** The monotonic time at which the last search ended. */
  searchedMs = Number.NEGATIVE_INFINITY;
  private readonly addedSinceSearchBegan = new Set<number>();

  /** `previousHost` is that of the will which the topic has had before. */
  add(host: number, previousHost = host): void {
    if (previousHost !== host) this.returned.add(previousHost);
    this.ids.add(host);
    this.addedSinceSearchBegan.add(host);
  }

  beginSearch(): void {
    this.addedSinceSearchBegan.clear();
  }

  /** Forgets the hosts that a search of the whole range has looked for, unless they were added meanwhile. */
  endSearch(sought: ReadonlySet<number>): void {
    for (const host of sought.difference(this.addedSinceSearchBegan)) {
      this.ids.delete(host);
      this.returned.delete(host);
    }
  }
}
