const SLOTS_MIN = 1024; // @tiny 2 8
const ID_MAX = 0xffff_ffff;

/**
 * Holds the pending calls by id. It assigns each call the next id whose slot is free.
 *
 * A Map would not do: with entries coming and going it keeps allocating new tables, and the discarded tables in the old
 * generation keep their entries from being collected young. That was half of the memory of a new connection.
 */
export class CallTable<Entry extends { readonly id: number }> {
  size = 0;
  private slots = emptySlots<Entry>(SLOTS_MIN);
  private lastId: number;

  constructor(seed: number) {
    this.lastId = seed;
  }

  /** Returns the id for the next `add`, which is never 0. */
  nextId(): number {
    if (this.size * 2 >= this.slots.length) this.grow();
    do this.lastId = this.lastId >= ID_MAX ? 1 : this.lastId + 1;
    while (this.slots[this.slotOf(this.lastId)] !== null);
    return this.lastId;
  }

  add(entry: Entry): void {
    this.slots[this.slotOf(entry.id)] = entry;
    this.size++;
  }

  get(id: number): Entry | null {
    const entry = this.slots[this.slotOf(id)];
    return entry?.id === id ? entry : null;
  }

  delete({ id }: Entry): void {
    this.slots[this.slotOf(id)] = null;
    this.size--;
  }

  /** Returns all entries, oldest first. */
  all(): Entry[] {
    const ageOf = ({ id }: Entry) => (this.lastId - id) >>> 0;
    return this.slots.filter(entry => entry !== null).sort((one, other) => ageOf(other) - ageOf(one));
  }

  private slotOf(id: number): number {
    return id & (this.slots.length - 1);
  }

  /** Doubles the table. Ids in different slots cannot collide in the larger table. */
  private grow(): void {
    const { slots } = this;
    this.slots = emptySlots(slots.length * 2);
    for (const entry of slots) if (entry !== null) this.slots[this.slotOf(entry.id)] = entry;
  }
}

function emptySlots<Entry>(count: number): (Entry | null)[] {
  return new Array<Entry | null>(count).fill(null);
}
