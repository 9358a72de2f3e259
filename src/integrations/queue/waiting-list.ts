import { SerialMap } from './serial-map.js';

/** A reader's place in a `WaitingList`. The reader has taken or refused every item up to this ticket. */
export interface Cursor {
  ticket: number;
}

/**
 * Items in the order of their arrival, of which each reader takes the first that suits it. A reader looks at an item only
 * once, so that thousands of items which suit nobody do not slow down the others.
 */
export class WaitingList<Item extends { ticket: number }> {
  private readonly items = new SerialMap<Item>();
  private lastTicket = 0;

  get size(): number {
    return this.items.size;
  }

  push(item: Item): void {
    item.ticket = ++this.lastTicket;
    this.items.add(item.ticket, item);
  }

  /** Does nothing if the item is not in this list. */
  delete(item: Item): void {
    if (this.items.get(item.ticket) === item) this.items.delete(item.ticket);
  }

  take(cursor: Cursor, suits: (item: Item) => boolean): Item | undefined {
    for (let item = this.items.from(cursor.ticket + 1); item; item = this.items.from(item.ticket + 1)) {
      cursor.ticket = item.ticket;
      if (!suits(item)) continue;
      this.items.delete(item.ticket);
      return item;
    }
    return undefined;
  }

  /** Takes the last item that suits. Its cost grows with the length of the list. */
  takeLast(suits: (item: Item) => boolean): Item | undefined {
    const item = this.items.values().findLast(suits);
    if (item !== undefined) this.delete(item);
    return item;
  }

  /** Lets all readers look at all items again. */
  renew(): void {
    for (const item of this.clear()) this.push(item);
  }

  /** Removes and returns all items. */
  clear(): Item[] {
    const all = this.items.values();
    this.items.clear();
    return all;
  }
}
