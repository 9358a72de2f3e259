import { assert } from '../base/assert.js';
import type { ByteReader, ByteWriter } from '../base/bytes.js';
import type { TableChanges } from '../topic/filter-table.js';

/**
 * The body of ROUTES_CHANGED, and of the reply to ROUTES_LOAD, is a sequence of changes of the table of classes
 * (routes/classes.ts). Each begins with a u8 CHANGE, to which PRESENT is added if something is added.
 */
const CHANGE = {
  /** The u32 halves of a fingerprint and a u32 class follow. */
  SLOT: 2,
  /** A text tenant and the u32 code of a shape follow. */
  SHAPE: 4,
  /** A text tenant, a text filter and a u32 class follow. */
  TEXT: 6,
  /** The slots of the next part follow. */
  PART: 8,
  /** Every signature may have other receivers now. The table stays as it is. */
  FORGET_RECEIVERS: 10,
} as const;
const PRESENT = 1;

/** Appends changes to a frame. */
export class TableChangeWriter implements TableChanges {
  writer: ByteWriter;

  constructor(writer: ByteWriter) {
    this.writer = writer;
  }

  setSlot(high: number, low: number, value: number, isPresent: boolean): void {
    this.begin(CHANGE.SLOT, isPresent).u32(high).u32(low).u32(value);
  }

  setShape(tenant: string, code: number, isPresent: boolean): void {
    this.begin(CHANGE.SHAPE, isPresent).text(tenant).u32(code);
  }

  setText(tenant: string, filter: string, value: number, isPresent: boolean): void {
    this.begin(CHANGE.TEXT, isPresent).text(tenant).text(filter).u32(value);
  }

  beginPart(): void {
    this.writer.u8(CHANGE.PART);
  }

  forgetReceivers(): void {
    this.writer.u8(CHANGE.FORGET_RECEIVERS);
  }

  private begin(change: number, isPresent: boolean): ByteWriter {
    return this.writer.u8(isPresent ? change + PRESENT : change);
  }
}

/** Applies the rest of a frame to a table. Returns true if the reader must forget all answers. */
export function readTableChanges(reader: ByteReader, table: TableChanges): boolean {
  let mustForget = false;
  while (reader.remaining > 0) {
    const first = reader.u8();
    const change = first & ~PRESENT;
    const isPresent = change !== first;
    if (change === CHANGE.SLOT) table.setSlot(reader.u32() | 0, reader.u32() | 0, reader.u32(), isPresent);
    else if (change === CHANGE.SHAPE) table.setShape(reader.text(), reader.u32(), isPresent);
    else if (change === CHANGE.TEXT) table.setText(reader.text(), reader.text(), reader.u32(), isPresent);
    else if (change === CHANGE.PART) table.beginPart();
    else {
      assert(change === CHANGE.FORGET_RECEIVERS, 'the threads of a node know the same changes');
      mustForget = true;
    }
  }
  return mustForget;
}
