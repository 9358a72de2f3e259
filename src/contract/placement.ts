import type { ByteReader, ByteWriter } from '../base/bytes.js';

/**
 * What a range knows of a tenant that has been moved between groups of stores (admin/moving.ts). Of a tenant that never was
 * there is no such record: the stores of the default group serve it.
 *
 * A range goes through the phases in this order, and may begin again. It serves the tenant while that is HERE.
 */
export const PHASE = {
  /** What another group has is being copied to this one. */
  COMING: 1,
  HERE: 2,
  /** What is here stands still, to be copied. */
  LEAVING: 3,
  /** Nothing is left here. */
  GONE: 4,
} as const;

/** Layout, in commands, entries and answers: text tenant, u32 move, u8 phase, text to, u53 source. */
export interface Placement {
  readonly tenant: string;
  /** Counts the moves of the tenant, from 1. */
  readonly move: number;
  /** One of {@link PHASE}. */
  readonly phase: number;
  /** The group that this move leads to; '' is the default one. */
  readonly to: string;
  /** Under this number the copy is taken in, once (kv/coprocessor/import-progress.ts). */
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
    phase: reader.u8(),
    to: reader.text(),
    source: reader.u53(),
  };
}

/** Negative if a range that has `found` has yet to come to `wanted`, positive if it is past that. */
export function comparePlacement(
  found: Placement | undefined,
  wanted: Pick<Placement, 'move' | 'phase'>,
): number {
  return found === undefined ? -1 : found.move - wanted.move || found.phase - wanted.phase;
}

/**
 * In ROUTES_STORED: the want of this filter, which no client can have, says whether the store serves a tenant that has been
 * moved (WANTS.STORED) or does not (0).
 */
export const PLACEMENT_FILTER = '\0';
