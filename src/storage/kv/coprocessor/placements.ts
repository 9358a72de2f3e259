import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { PHASE, type Placement, readPlacement, writePlacement } from '../../../common/contract/placement.js';
import { crc32c } from '../engine/crc32c.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, prefixEnd, rawText } from '../keys.js';
import { entriesIn } from '../kv.js';

const KIND_PLACEMENT = 0x73;

/**
 * A request for a tenant that has moved out. It is refused only at `dueMs`, because its sender may learn by then which
 * store group now serves the tenant.
 */
export interface DelayedRefusal {
  readonly peer: number;
  readonly callId: number;
  readonly dueMs: number;
}

/** A service delays at most this many refusals, and refuses further requests at once. */
export const DELAYED_REFUSALS_MAX = 100_000;

interface NumberedPlacement extends Placement {
  /** The number of this change among all placement changes of the range. */
  readonly change: number;
}

/**
 * Records the tenants that have moved into or out of a range's store group (contract/placement.ts). A placement accepts
 * only its next step, so a command that is repeated, delayed or sent by a competing move has no effect.
 *
 * Entries: `L service range 0x73 tenant` → u53 change, Placement.
 */
export class Placements {
  private readonly prefix: Uint8Array;
  /** The placements by tenant, ordered by the time of their last change. */
  private readonly byTenant = new Map<string, NumberedPlacement>();
  private lastChange = 0;

  constructor(service: number, rangeId: number) {
    this.prefix = prefixOf(service, rangeId);
  }

  of(tenant: string): Placement | undefined {
    return this.byTenant.get(tenant);
  }

  /** Reads a tenant's placement from `reader` instead of from memory. */
  storedIn(reader: KvReader, tenant: string): Placement | undefined {
    const value = reader.get(this.key(tenant));
    return value && readNumbered(value);
  }

  /**
   * Returns true if the range does not serve the tenant, because the tenant is moving or has moved to another group.
   */
  isMovedOut(tenant: string): boolean {
    return this.byTenant.size > 0 && (this.byTenant.get(tenant)?.phase ?? PHASE.HERE) !== PHASE.HERE;
  }

  /** Returns true if the range accepts the tenant's records from the import `source`. */
  admits(tenant: string, source: number): boolean {
    if (!this.isMovedOut(tenant)) return true;
    const found = this.of(tenant)!;
    return found.phase === PHASE.COMING && found.source === source;
  }

  isNext(step: Placement): boolean {
    return isNextStep(this.of(step.tenant), step);
  }

  set(placement: Placement, writer: KvWriter): void {
    const change = ++this.lastChange;
    this.byTenant.delete(placement.tenant);
    this.byTenant.set(placement.tenant, { ...placement, change });
    writer.put(this.key(placement.tenant), writePlacement(new ByteWriter(64).u53(change), placement).view());
  }

  /** Returns the placements that changed after the change number `change`, oldest first. */
  since(change: number): readonly NumberedPlacement[] {
    return change >= this.lastChange ? [] : [...this.byTenant.values()].filter(one => one.change > change);
  }

  /** A checksum that is equal in ranges with the same placements, whatever the order in which they were set. */
  get digest(): number {
    const writer = new ByteWriter(64);
    let digest = 0;
    for (const placement of this.byTenant.values())
      digest ^= crc32c(writePlacement(writer.reset(), placement).bytes, 0, writer.length);
    return digest;
  }

  private key(tenant: string): Uint8Array {
    return rawText(new ByteWriter(64).raw(this.prefix), tenant).view();
  }

  /** Reloads all placements from storage. */
  reset(reader: KvReader): void {
    const all: NumberedPlacement[] = [];
    reader.scan(this.prefix, prefixEnd(this.prefix), (_, value) => all.push(readNumbered(value)) > 0);
    all.sort((one, other) => one.change - other.change);
    this.byTenant.clear();
    for (const one of all) this.byTenant.set(one.tenant, one);
    this.lastChange = all.at(-1)?.change ?? 0;
  }
}

/** Gives a new range the placements of another range of its store group. */
export function copyPlacements(
  from: { readonly service: number; readonly id: number },
  to: typeof from,
  writer: KvWriter,
): void {
  const [start, target] = [prefixOf(from.service, from.id), prefixOf(to.service, to.id)];
  for (const [key, value] of entriesIn(writer, { start, end: prefixEnd(start) }))
    writer.put(Buffer.concat([target, key.subarray(start.length)]), value);
}

function prefixOf(service: number, rangeId: number): Uint8Array {
  return localKey(new ByteWriter(64), service, rangeId, KIND_PLACEMENT).copy();
}

/** Returns true if a range whose placement of a tenant is `found` accepts the step. */
export function isNextStep(found: Placement | undefined, { move, phase }: Placement): boolean {
  if (found === undefined) return phase === PHASE.COMING || (phase === PHASE.LEAVING && move === 1);
  if (found.phase === PHASE.GONE) return phase === PHASE.COMING && move > found.move;
  return phase === found.phase + 1 && move === found.move + (phase === PHASE.LEAVING ? 1 : 0);
}

function readNumbered(value: Uint8Array): NumberedPlacement {
  const reader = new ByteReader(value);
  return { change: reader.u53(), ...readPlacement(reader) };
}

export function isMovedOutInAny(
  ranges: readonly { readonly placements: Placements }[],
  tenant: string,
): boolean {
  return ranges.some(({ placements }) => placements.isMovedOut(tenant));
}
