import { SortedKeys } from '../../../broker/records/sorted-keys.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import {
  addressAt,
  byteString,
  CONNECTIONS_KEPT,
  clientOfKey,
  connectionEnd,
  copyConnection,
  isBreak,
  joinSummaries,
  keyEnd,
  keyOf,
  readConnections,
  readRow,
  readSummary,
  STANDING,
  SUMMARY_BYTES,
  type Summary,
  severityAt,
  writeByteString,
  writeConnection,
  writeRow,
} from '../../../common/clients/device-record.js';

/** The memory of a record beyond its bytes, and that of a tenant's accounts. */
const RECORD_OVERHEAD_BYTES = 36;
const TENANT_OVERHEAD_BYTES = 768;
/** Each new record evicts a little from this share of the bound on, so that no single one has to search for long. */
const EVICTION_SHARE = 15 / 16;
/** Ids that are not established may keep this share of a full table, so that new devices can become established. */
const NEWCOMERS_SHARE = 1 / 8;
/** A tier with less than this share of the candidates is not worth a search of its own. */
const TIER_SHARE_MIN = 1 / 8;
const EVICTION_STEP_RECORDS = 64;
const EXPIRY_STEP_RECORDS = 1_024;
/** An address may bring this many ids that are seen once. Further ones are taken for random. */
const IDS_PER_ADDRESS = 32;
const ADDRESSES_MAX = 1_024;

/**
 * The tiers in the order of eviction. A record's tier is its standing, except that an established device whose last
 * connection broke is `LOST`. The first two tiers are the newcomers, and the last two the established devices.
 */
const TIER = { ...STANDING, LOST: 3 } as const;

/** The totals of a tenant's records in one tier. */
class Tier {
  count = 0;
  bytes = 0;
  /** The sum of their times, which gives their mean age. */
  seconds = 0;
}

class TenantUse {
  readonly prefix: string;
  /** Indexed by `TIER`. */
  readonly tiers = Object.values(TIER).map(() => new Tier());
  /** The place at which the next eviction goes on. */
  next: string;
  count = 0;

  constructor(prefix: string) {
    this.prefix = this.next = prefix;
  }

  /** The memory that would be free without the ids that are not established. */
  get newcomerBytes(): number {
    return this.bytesFrom(TIER.RANDOM) + (this.bytesFrom(TIER.ESTABLISHED) === 0 ? TENANT_OVERHEAD_BYTES : 0);
  }

  /** Returns the bytes of a tier and the following one. */
  bytesFrom(tier: number): number {
    return this.tiers[tier]!.bytes + this.tiers[tier + 1]!.bytes;
  }
}

function tierOf({ standing, outcome }: Summary): number {
  return standing === STANDING.ESTABLISHED && isBreak(outcome) ? TIER.LOST : standing;
}

function secondsOf({ atMs }: Summary): number {
  return Math.floor(atMs / 1000);
}

/**
 * The records of one node, in the order of their keys and within a bound of bytes.
 *
 * A full table evicts newcomers while they exceed their share, and otherwise established devices. It takes them from the
 * tenants that have most, and there from the older half of the lower tier.
 */
export class DeviceTable {
  bytes = 0;
  /** Rises with each change. */
  version = 0;
  /** The latest time of an established device's record that was evicted, or 0. */
  evictedUntilMs = 0;
  private readonly bytesMax: number;
  private readonly records = new SortedKeys([]);
  private readonly tenants = new Map<string, TenantUse>();
  private readonly idsByAddress = new Map<string, number>();
  private readonly writer = new ByteWriter();
  /** The tenants that each owe one step of eviction, with the lower of the two tiers from which it takes. */
  private victims: [TenantUse, number][] = [];

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  get(key: string): string | undefined {
    const record = this.records.firstFrom(key);
    return record?.startsWith(key) ? record : undefined;
  }

  /** Returns the tenants that have a record with a client id. */
  tenantsWith(clientId: string): string[] {
    const rest = byteString(`${clientId}\0`);
    return [...this.tenants.keys()]
      .filter(prefix => this.get(prefix + rest) !== undefined)
      .map(prefix => clientOfKey(prefix).tenant);
  }

  /** Returns up to `countMax` records that begin with `prefix` and are not below `from`. */
  read(prefix: string, from: string, countMax: number): string[] {
    const records = this.records.someFrom(from < prefix ? prefix : from, countMax);
    return records.at(-1)?.startsWith(prefix) ? records : records.filter(one => one.startsWith(prefix));
  }

  /** Adds the record of a connection that has ended to that of its device. */
  add(ended: string): void {
    const key = keyOf(ended);
    const summary = readRow(ended, key.length);
    this.records.update(key, known =>
      known === undefined ? this.first(key, summary, ended) : this.extended(key, summary, ended, known),
    );
    this.evict();
  }

  /** Adds the record of a device that has none. */
  restore(record: string): void {
    this.insert(record);
    this.evict();
  }

  /**
   * Removes the connections that ended until `untilMs` from the records that begin with `prefix`, and the records that
   * have no later one. The table may change between the steps.
   */
  *removeUntil(prefix: string, untilMs: number): Generator<void> {
    for (let from = prefix; ; yield) {
      const records = this.read(prefix, from, EXPIRY_STEP_RECORDS);
      for (const record of records) this.trim(record, untilMs);
      if (records.length < EXPIRY_STEP_RECORDS) return;
      from = positionAfter(records.at(-1)!);
    }
  }

  /** Lets each address bring new ids again, unless it has brought too many since the last call. */
  forgetAddresses(): void {
    for (const [source, count] of this.idsByAddress) {
      if (count > 2 * IDS_PER_ADDRESS) this.idsByAddress.set(source, IDS_PER_ADDRESS);
      else this.idsByAddress.delete(source);
    }
  }

  private trim(record: string, untilMs: number): void {
    const connections = readConnections(record);
    const kept = connections.filter(({ atMs }) => atMs > untilMs);
    if (kept.length === connections.length) return;
    this.remove(record);
    if (kept.length === 0) return;
    const writer = writeByteString(this.writer.reset(), record, 0, keyEnd(record) + SUMMARY_BYTES);
    for (const [at, connection] of kept.entries())
      writeConnection(writer, connection, at === 0 ? readRow(record) : undefined);
    this.insert(this.written());
  }

  /** Returns the first record of a device, and counts it. */
  private first(key: string, summary: Summary, ended: string): string {
    const start = key.length + SUMMARY_BYTES;
    const isRandom =
      summary.standing === STANDING.ONCE &&
      !this.admitsId(`${tenantPrefixOf(key)}${summary.outcome} ${addressAt(ended, start)}`);
    if (isRandom) summary.standing = STANDING.RANDOM;
    this.count(ended, 1, summary);
    if (!isRandom) return ended;
    writeByteString(writeRow(this.writer.reset(), key, summary), ended, start);
    return this.written();
  }

  /** Returns the record that replaces `known`, and counts it instead. */
  private extended(key: string, summary: Summary, ended: string, known: string): string {
    const start = key.length + SUMMARY_BYTES;
    let end = start;
    for (let count = 1; count < CONNECTIONS_KEPT && end < known.length; count++)
      end = connectionEnd(known, end);
    const earlier = readRow(known, key.length);
    this.count(known, -1, earlier);
    const joined = joinSummaries(earlier, summary);
    const writer = writeRow(this.writer.reset(), key, joined);
    copyConnection(writer, ended, start, joined);
    copyConnection(writer, known, start);
    writeByteString(writer, known, connectionEnd(known, start), end);
    const unusual = mostUnusualFrom(known, end, severityAt(ended, start));
    if (unusual > 0) writeByteString(writer, known, unusual, connectionEnd(known, unusual));
    const record = this.written();
    this.count(record, 1, joined);
    return record;
  }

  /** Counts a new id. Returns false if its tenant has had too many that came from its address and ended alike. */
  private admitsId(source: string): boolean {
    const count = this.idsByAddress.get(source) ?? 0;
    if (this.idsByAddress.size === ADDRESSES_MAX) this.idsByAddress.clear();
    this.idsByAddress.set(source, count + 1);
    return count < IDS_PER_ADDRESS;
  }

  private written(): string {
    return this.writer.bytes.toString('latin1', 0, this.writer.length);
  }

  private insert(record: string): void {
    this.records.add(record);
    this.count(record, 1);
  }

  private remove(record: string): void {
    this.records.delete(record);
    this.count(record, -1);
  }

  private count(record: string, sign: 1 | -1, summary = readSummary(record)): void {
    const prefix = tenantPrefixOf(record);
    const bytes = sign * (record.length + RECORD_OVERHEAD_BYTES);
    const tenant = this.tenants.get(prefix) ?? new TenantUse(prefix);
    const tier = tenant.tiers[tierOf(summary)]!;
    const tenantCount = this.tenants.size;
    if (tenant.count === 0) this.tenants.set(prefix, tenant);
    tenant.count += sign;
    if (tenant.count === 0) this.tenants.delete(prefix);
    tier.count += sign;
    tier.bytes += bytes;
    tier.seconds += sign * secondsOf(summary);
    this.bytes += bytes + (this.tenants.size - tenantCount) * TENANT_OVERHEAD_BYTES;
    this.version++;
  }

  private evict(): void {
    if (this.bytes > this.bytesMax * EVICTION_SHARE) this.evictSome();
    while (this.bytes > this.bytesMax) this.evictSome();
  }

  private evictSome(): void {
    if (this.victims.length === 0) this.victims = this.chooseVictims();
    const [tenant, lower] = this.victims.pop()!;
    const isLowerWorthwhile = tenant.tiers[lower]!.bytes >= tenant.bytesFrom(lower) * TIER_SHARE_MIN;
    const chosen = isLowerWorthwhile ? lower : lower + 1;
    const { seconds, count } = tenant.tiers[chosen]!;
    const records = this.read(tenant.prefix, tenant.next, EVICTION_STEP_RECORDS);
    tenant.next = records.length < EVICTION_STEP_RECORDS ? tenant.prefix : positionAfter(records.at(-1)!);
    for (const record of records) {
      const summary = readSummary(record);
      if (tierOf(summary) !== chosen || count === 0 || secondsOf(summary) > seconds / count) continue;
      if (lower === TIER.ESTABLISHED) this.evictedUntilMs = Math.max(this.evictedUntilMs, summary.atMs);
      this.remove(record);
    }
  }

  /** Chooses all tenants that have nearly as much as the largest, so that many small ones need no choice each. */
  private chooseVictims(): [TenantUse, number][] {
    const tenants = [...this.tenants.values()];
    const newcomerBytes = tenants.reduce((sum, tenant) => sum + tenant.newcomerBytes, 0);
    const lower = newcomerBytes > this.bytes * NEWCOMERS_SHARE ? TIER.RANDOM : TIER.ESTABLISHED;
    const most = tenants.reduce((max, tenant) => Math.max(max, tenant.bytesFrom(lower)), 0);
    return tenants.filter(one => one.bytesFrom(lower) >= most * EVICTION_SHARE).map(one => [one, lower]);
  }
}

function tenantPrefixOf(record: string): string {
  return record.slice(0, record.indexOf('\0') + 1);
}

/** Returns the lowest position above all records of a device. It takes a record or a key. */
export function positionAfter(record: string): string {
  return `${record.slice(0, keyEnd(record) - 1)}\x01`;
}

/** Returns the position of the newest connection with the highest severity above `floor`, from `start` on, or 0. */
function mostUnusualFrom(record: string, start: number, floor: number): number {
  let found = 0;
  for (let at = start, highest = floor; at < record.length; at = connectionEnd(record, at)) {
    const severity = severityAt(record, at);
    if (severity <= highest) continue;
    highest = severity;
    found = at;
  }
  return found;
}
