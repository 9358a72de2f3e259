import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { PHASE, type Placement, readPlacement, writePlacement } from '../../contract/placement.js';
import { crc32c } from '../engine/crc32c.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { localKey, prefixEnd, rawText } from '../keys.js';

const KIND_PLACEMENT = 0x73;

interface Noted extends Placement {
  /** Counts the changes of all residences of the range. */
  readonly change: number;
}

/**
 * The tenants that have come to a range or left it (contract/placement.ts). A residence only takes its next step, so a
 * command that comes twice, late, or from a rival does nothing.
 *
 * Entries: `L service range 0x73 tenant` → u53 change, Placement.
 */
export class Placements {
  private readonly prefix: Uint8Array;
  /** In the order of their changes. */
  private readonly byTenant = new Map<string, Noted>();
  private lastChange = 0;

  constructor(service: number, rangeId: number) {
    this.prefix = localKey(new ByteWriter(64), service, rangeId, KIND_PLACEMENT).copy();
  }

  of(tenant: string): Placement | undefined {
    return this.byTenant.get(tenant);
  }

  /** The same as the entries of `reader` have it. */
  storedIn(reader: KvReader, tenant: string): Placement | undefined {
    const value = reader.get(this.key(tenant));
    return value && readNoted(value);
  }

  /** The range does not serve the tenant. */
  isMovedOut(tenant: string): boolean {
    return this.byTenant.size > 0 && (this.byTenant.get(tenant)?.phase ?? PHASE.HERE) !== PHASE.HERE;
  }

  /** Whether records of the tenant that come from `source` belong here. */
  admits(tenant: string, source: number): boolean {
    if (!this.isMovedOut(tenant)) return true;
    const found = this.of(tenant)!;
    return found.phase === PHASE.COMING && found.source === source;
  }

  isNext({ tenant, move, phase }: Placement): boolean {
    const found = this.of(tenant);
    if (found === undefined) return phase === PHASE.COMING || (phase === PHASE.LEAVING && move === 1);
    if (found.phase === PHASE.GONE) return phase === PHASE.COMING && move > found.move;
    return phase === found.phase + 1 && move === found.move + (phase === PHASE.LEAVING ? 1 : 0);
  }

  set(placement: Placement, writer: KvWriter): void {
    const change = ++this.lastChange;
    this.byTenant.delete(placement.tenant);
    this.byTenant.set(placement.tenant, { ...placement, change });
    writer.put(this.key(placement.tenant), writePlacement(new ByteWriter(64).u53(change), placement).view());
  }

  /** Those that changed after `change`, the oldest first. */
  since(change: number): readonly Noted[] {
    return change >= this.lastChange ? [] : [...this.byTenant.values()].filter(one => one.change > change);
  }

  /** Equal in ranges that know the same, in whatever order they were told. */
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

  /** Only what is stored counts. */
  reset(reader: KvReader): void {
    const all: Noted[] = [];
    reader.scan(this.prefix, prefixEnd(this.prefix), (_, value) => all.push(readNoted(value)) > 0);
    all.sort((one, other) => one.change - other.change);
    this.byTenant.clear();
    for (const one of all) this.byTenant.set(one.tenant, one);
    this.lastChange = all.at(-1)?.change ?? 0;
  }
}

function readNoted(value: Uint8Array): Noted {
  const reader = new ByteReader(value);
  return { change: reader.u53(), ...readPlacement(reader) };
}

export function isAwayInAny(ranges: readonly { readonly placements: Placements }[], tenant: string): boolean {
  return ranges.some(({ placements }) => placements.isMovedOut(tenant));
}
