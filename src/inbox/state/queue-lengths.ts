/** One pass over more queues than this would make a turn too long. */
const RANKED_QUEUES_MAX = 500_000;

/** The lengths of a tenant's queues that are not empty, by which an operator finds the longest. */
export class QueueLengths {
  private readonly lengths = new Map<string, number>();

  of(clientId: string): number {
    return this.lengths.get(clientId) ?? 0;
  }

  set(clientId: string, length: number): void {
    if (length === 0) this.lengths.delete(clientId);
    else this.lengths.set(clientId, length);
  }

  /** Returns the clients with the `count` longest queues of at least `min`, or undefined if there are too many. */
  longest(count: number, min: number): string[] | undefined {
    if (this.lengths.size > RANKED_QUEUES_MAX) return undefined;
    const top: (readonly [clientId: string, length: number])[] = [];
    const trim = () => top.sort(([, one], [, other]) => other - one).splice(count);
    let shortest = min;
    this.lengths.forEach((length, clientId) => {
      if (length < shortest || top.push([clientId, length]) < 2 * count) return;
      trim();
      shortest = top[count - 1]![1] + 1;
    });
    trim();
    return top.map(([clientId]) => clientId);
  }
}
