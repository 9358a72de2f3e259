/** Clients from `from` to before `to`, by the code units of their ids; '' for no end. */
export interface Chunk {
  readonly from: string;
  readonly to: string;
}

export const EVERYBODY: Chunk = { from: '', to: '' };

/**
 * The subscriptions that a topic leads to, in sections by client id. A message for very many takes an entry for each share of
 * them (service/chunked-fanout.ts), and to go through all for each share would take as long as storing it.
 */
export class SubscriberChunks {
  private readonly bounds: readonly string[];
  private readonly sections: string[][];
  private readonly clientOf: (subscription: string) => string;

  /** `bounds`: rising client ids. Any will do. */
  constructor(bounds: readonly string[], clientOf: (subscription: string) => string) {
    this.bounds = bounds;
    this.clientOf = clientOf;
    this.sections = Array.from({ length: bounds.length + 1 }, () => []);
  }

  private placeOf(clientId: string): number {
    let [low, high] = [0, this.bounds.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (clientId < this.bounds[middle]!) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  private sectionOf(subscription: string): string[] {
    return this.sections[this.placeOf(this.clientOf(subscription))]!;
  }

  add(subscription: string): void {
    this.sectionOf(subscription).push(subscription);
  }

  /** One that was added. */
  remove(subscription: string): void {
    const section = this.sectionOf(subscription);
    section.splice(section.indexOf(subscription), 1);
  }

  within({ from, to }: Chunk): string[] {
    const near = this.sections.slice(this.placeOf(from), to === '' ? undefined : this.placeOf(to) + 1);
    return near.flat().filter(subscription => {
      const clientId = this.clientOf(subscription);
      return clientId >= from && (to === '' || clientId < to);
    });
  }
}
