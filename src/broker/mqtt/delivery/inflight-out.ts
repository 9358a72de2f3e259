import { assert } from '../../../common/base/assert.js';

/**
 * The acknowledgement that a packet id awaits. NOTHING marks a free id, and STORED_PUBREC a PUBREC that is being
 * stored.
 */
export const AWAITING = { NOTHING: 0, PUBACK: 1, PUBREC: 2, PUBCOMP: 3, STORED_PUBREC: 4 } as const;

const SLOTS_MIN = 8;
const STATE_BITS = 3;
const STATE_MASK = (1 << STATE_BITS) - 1;
/** The bits above the packet id count the calls of `age`, up to this number. */
const AGE_MAX = 4095;
const AGE_SHIFT = STATE_BITS + 16;
/** All instances share this table until their first message. It is never written. */
const NO_SLOTS = new Int32Array(SLOTS_MIN);

/**
 * The packet ids in flight to one client. The table is small and grows only when ids collide, because an idle session
 * must cost almost no memory. Ids are assigned in order, so the slot `id % size` is nearly always free.
 */
export class InflightOut {
  /** A slot holds an age, an id and its state, or 0 if it is free. */
  private slots = NO_SLOTS;
  inflightCount = 0;

  /** Takes `id`; false when it is in use already. */
  take(id: number, state: number): boolean {
    assert(
      id > 0 && id <= 65_535 && state !== AWAITING.NOTHING,
      'the packet id is valid and awaits an acknowledgement',
    );
    if (this.slots === NO_SLOTS) this.slots = new Int32Array(SLOTS_MIN);
    for (;;) {
      const { slots } = this;
      const at = id & (slots.length - 1);
      if (slots[at] === 0) {
        slots[at] = (id << STATE_BITS) | state;
        this.inflightCount++;
        return true;
      }
      if (idIn(slots[at]!) === id) return false;
      this.grow();
    }
  }

  /**
   * Takes the next free id after `last`. The caller must keep fewer than 65,535 in flight. While half of the table is
   * free, ids whose slot is occupied are skipped, so that one unacknowledged message does not make the table grow.
   */
  takeNext(last: number, state: number): number {
    assert(this.inflightCount < 65_535, 'a packet id is free');
    for (let id = last; ;) {
      id = (id % 65_535) + 1;
      const isSparse = this.inflightCount * 2 < this.slots.length;
      if (isSparse && this.slots[id & (this.slots.length - 1)] !== 0) continue;
      if (this.take(id, state)) return id;
    }
  }

  /** Returns the acknowledgement that `id` awaits, or NOTHING if it is not in flight. */
  stateOf(id: number): number {
    const slot = this.slots[id & (this.slots.length - 1)]!;
    return idIn(slot) === id ? slot & STATE_MASK : AWAITING.NOTHING;
  }

  /** Returns the number of messages in flight whose receipt the client has not confirmed. */
  countUnconfirmed(): number {
    if (this.inflightCount === 0) return 0;
    const states = this.slots.map(slot => slot & STATE_MASK);
    return states.filter(state => state === AWAITING.PUBACK || state === AWAITING.PUBREC).length;
  }

  /** Returns up to `countMax` of the ids in flight, ascending. */
  someIds(countMax: number): number[] {
    const taken = this.slots.filter(slot => slot !== 0).map(idIn);
    return Array.from(taken.sort().subarray(0, countMax));
  }

  /** Makes the messages in flight a second older. Dating each one when it is sent would slow down every delivery. */
  age(): void {
    const { slots } = this;
    if (this.inflightCount === 0) return;
    for (let at = 0; at < slots.length; at++)
      if (slots[at] !== 0 && slots[at]! >> AGE_SHIFT < AGE_MAX) slots[at]! += 1 << AGE_SHIFT;
  }

  /** The whole seconds for which the oldest message has been in flight at least. */
  get oldestSeconds(): number {
    if (this.inflightCount === 0) return 0;
    return Math.max(0, (this.slots.reduce((oldest, slot) => Math.max(oldest, slot)) >> AGE_SHIFT) - 1);
  }

  /** Moves an id in flight to its next state. */
  advance(id: number, state: number): void {
    assert(this.stateOf(id) !== AWAITING.NOTHING, 'only an id in flight advances');
    const at = id & (this.slots.length - 1);
    this.slots[at] = (this.slots[at]! & ~STATE_MASK) | state;
  }

  release(id: number): void {
    assert(this.stateOf(id) !== AWAITING.NOTHING, 'only an id in flight is released');
    this.slots[id & (this.slots.length - 1)] = 0;
    this.inflightCount--;
  }

  /** Frees the table if it is empty. */
  shrink(): void {
    if (this.inflightCount === 0) this.slots = NO_SLOTS;
  }

  /** Doubles the table. Growth ends at 65,536 slots, where every id has a slot of its own. */
  private grow(): void {
    const { slots } = this;
    this.slots = new Int32Array(slots.length * 2);
    const mask = this.slots.length - 1;
    for (const slot of slots) if (slot !== 0) this.slots[idIn(slot) & mask] = slot;
  }
}

function idIn(slot: number): number {
  return (slot >> STATE_BITS) & 0xffff;
}
