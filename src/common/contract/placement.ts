import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * The phases of a tenant's move between store groups (ops/places/moving.ts), as one range records them. A tenant that was
 * never moved has no such record, and the default group serves it.
 *
 * A range goes through the phases in this order, and starts again if the tenant returns. It serves the tenant only in
 * the phase HERE.
 */
export const PHASE = {
  /** The tenant's data is being copied from another group to this one. */
  COMING: 1,
  HERE: 2,
  /** The tenant's data is frozen while it is copied to another group. */
  LEAVING: 3,
  /** The tenant's data has been deleted from this group. */
  GONE: 4,
} as const;
export type MovePhase = (typeof PHASE)[keyof typeof PHASE];

/**
 * The state of a tenant's move. Its layout in commands, entries and answers is text tenant, u32 move, u8 phase, text
 * to, u53 source.
 */
export interface Placement {
  readonly tenant: string;
  /** The number of this move among the tenant's moves, counted from 1. */
  readonly move: number;
  readonly phase: MovePhase;
  /** The destination group of the move, or '' for the default group. */
  readonly to: string;
  /** The source id under which the copy is imported exactly once (kv/coprocessor/import-progress.ts). */
  readonly source: number;
}

export function writePlacement(writer: ByteWriter, placement: Placement): ByteWriter {
  const { tenant, move, phase, to, source } = placement;
  return writer.text(tenant).u32(move).u8(phase).text(to).u53(source);
}

export function readPlacement(reader: ByteReader): Placement {
  return {
    tenant: reader.text(),
    move: reader.u32(),
    phase: reader.u8() as MovePhase,
    to: reader.text(),
    source: reader.u53(),
  };
}

/**
 * Returns a negative number if `found` is an earlier step than `wanted`, a positive one if it is later, and otherwise
 * 0.
 */
export function comparePlacement(
  found: Placement | undefined,
  wanted: Pick<Placement, 'move' | 'phase'>,
): number {
  return found === undefined ? -1 : found.move - wanted.move || found.phase - wanted.phase;
}
