import { assert } from '../../base/assert.js';

/**
 * The acknowledgement that a packet id awaits. NOTHING marks a free id, and STORED_PUBREC a PUBREC that is being
 * stored.
 */
export const AWAITING = { NOTHING: 0, PUBACK: 1, PUBREC: 2, PUBCOMP: 3, STORED_PUBREC: 4 } as const;

const SLOTS_MIN = 8;
/** All instances share these arrays until their first message. They are never written. */
const NO_IDS = new Uint16Array(SLOTS_MIN);
const NO_STATES = new Uint8Array(SLOTS_MIN);

/**
 * The packet ids in flight to one client. The table is small and grows only when ids collide, because an idle session
 * must cost almost no memory. Ids are assigned in order, so the slot `id % size` is nearly always free.
 */
export class InflightOut {
  private ids = NO_IDS;
  private states = NO_STATES;
  count = 0;

  /** Takes `id`; false when it is in use already. */
  take(id: number, state: number): boolean {
    assert(
      id > 0 && id <= 65_535 && state !== AWAITING.NOTHING,
      'the packet id is valid and awaits an acknowledgement',
    );
    if (this.ids === NO_IDS) {
      this.ids = new Uint16Array(SLOTS_MIN);
      this.states = new Uint8Array(SLOTS_MIN);
    }
    for (;;) {
      const slot = id & (this.ids.length - 1);
      if (this.states[slot] === AWAITING.NOTHING) {
        this.ids[slot] = id;
        this.states[slot] = state;
        this.count++;
        return true;
      }
      if (this.ids[slot] === id) return false;
      this.grow();
    }
  }

  /**
   * Takes the next free id after `last`. The caller must keep fewer than 65,535 in flight. While half of the table is
   * free, ids whose slot is occupied are skipped, so that one unacknowledged message does not make the table grow.
   */
  takeNext(last: number, state: number): number {
    assert(this.count < 65_535, 'a packet id is free');
    for (let id = last; ; ) {
      id = (id % 65_535) + 1;
      const isSparse = this.count * 2 < this.ids.length;
      if (isSparse && this.states[id & (this.ids.length - 1)] !== AWAITING.NOTHING) continue;
      if (this.take(id, state)) return id;
    }
  }

  /** Returns the acknowledgement that `id` awaits, or NOTHING if it is not in flight. */
  stateOf(id: number): number {
    const slot = id & (this.ids.length - 1);
    return this.ids[slot] === id ? this.states[slot]! : AWAITING.NOTHING;
  }

  /** Returns up to `countMax` of the ids in flight, ascending. */
  someIds(countMax: number): number[] {
    const ids = this.ids.filter((_, slot) => this.states[slot] !== AWAITING.NOTHING);
    return Array.from(ids.sort().subarray(0, countMax));
  }

  /** Moves an id in flight to its next state. */
  advance(id: number, state: number): void {
    assert(this.stateOf(id) !== AWAITING.NOTHING, 'only an id in flight advances');
    this.states[id & (this.ids.length - 1)] = state;
  }

  release(id: number): void {
    assert(this.stateOf(id) !== AWAITING.NOTHING, 'only an id in flight is released');
    this.states[id & (this.ids.length - 1)] = AWAITING.NOTHING;
    this.count--;
  }

  /** Doubles the table. Growth ends at 65,536 slots, where every id has a slot of its own. */
  private grow(): void {
    const { ids, states } = this;
    this.ids = new Uint16Array(ids.length * 2);
    this.states = new Uint8Array(ids.length * 2);
    const mask = this.ids.length - 1;
    for (let i = 0; i < ids.length; i++) {
      if (states[i] === AWAITING.NOTHING) continue;
      const slot = ids[i]! & mask;
      this.ids[slot] = ids[i]!;
      this.states[slot] = states[i]!;
    }
  }
}
