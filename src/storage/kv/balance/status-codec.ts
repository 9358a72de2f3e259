import { table } from '../../../cluster/rpc/table.js';
import { assert } from '../../../common/base/assert.js';
import { LagRecord } from '../../../common/schema/gen/lag-record.js';
import { RangeMember } from '../../../common/schema/gen/range-member.js';
import { ReplicaRecord } from '../../../common/schema/gen/replica-record.js';
import { StoreRecord } from '../../../common/schema/gen/store-record.js';
import type { MessageBuilder } from '../../../common/schema/schema.js';
import { LAG_STEPS, type Lag } from '../replicated/lag.js';
import { BROKEN_LINKS_MAX } from './broken-links.js';
import {
  type Delays,
  LOAD_FIGURES,
  MEMBER,
  type Member,
  type MemberRole,
  type ReplicaStatus,
  type StopStatus,
} from './cluster-view.js';

/**
 * The statuses are published in the shared map of the stores' agent, with one entry per store and one per replica, so
 * that a change costs only one entry. Silent followers are not published, because only the leader acts on them. Times
 * are whole milliseconds of the publisher's wall clock, which store-statuses.ts converts to the local clock.
 */
export type PublishedReplica = Omit<ReplicaStatus, 'range' | 'silent' | 'grewAtMs' | 'surgeSinceMs'>;

/** The entry that describes a store itself. */
export interface PublishedStore {
  /** The underlay's id of the host that runs the store, or {@link NO_HOST}. */
  readonly host: number;
  /** The host that ran the store last. It differs from `host` only while the store's thread is dead. */
  readonly node: number;
  /** The store's number among the stores of its node and group. */
  readonly thread: number;
  readonly zone: string;
  readonly name: string;
  readonly cores: number;
  readonly draining: boolean;
  /** True while the store's disk is too full for new messages (store/io/disk-guard.ts). */
  readonly isFull: boolean;
  readonly stop?: StopStatus | undefined;
  readonly delays?: Delays | undefined;
  /** The disk space into which the store's backlogs may still grow, if it has measured that. */
  readonly capacityBytes?: number | undefined;
  /** The store's replicas that are behind, if there are any. */
  readonly lags?: readonly Lag[] | undefined;
  /** The nodes to which the store's link is or was recently broken (broken-links.ts). */
  readonly brokenLinks?: readonly number[] | undefined;
  /** The services whose ranges the store accepts (SERVICE in keys.ts). */
  readonly services: readonly number[];
  /** The highest storage format that the store supports. */
  readonly version: number;
}

/** A node publishes this as the host of a store whose thread has died, until the restarted thread overwrites it. */
export const NO_HOST = 0;

/** The maximum size of a boundary key or a split key. */
export const BOUNDARY_BYTES_MAX = 4096;
export const MEMBERS_MAX = 64;
const NAME_LENGTH_MAX = 128;
const SERVICES_MAX = 32;
export const LAGS_MAX = 128;
/** The maximum size of an encoded status, which is below the limit of a shared map's entry. */
export const STATUS_BYTES_MAX = 16_384;

const replicas = table<PublishedReplica>({
  write(builder, status) {
    const { boundary, load } = status;
    const parts = status.members.map(({ replica, store, role }) =>
      RangeMember.createRangeMember(builder, replica, store, role),
    );
    const start = ReplicaRecord.createStartVector(builder, boundary.start as Uint8Array);
    const end = ReplicaRecord.createEndVector(builder, boundary.end as Uint8Array);
    const splitKey = ReplicaRecord.createSplitKeyVector(builder, load.splitKey as Uint8Array);
    return writeReplica(builder, status, {
      members: ReplicaRecord.createMembersVector(builder, parts),
      start,
      end,
      splitKey,
    });
  },

  read(buffer) {
    const found = ReplicaRecord.getRootAsReplicaRecord(buffer);
    const count = found.membersLength();
    if (count > MEMBERS_MAX) return undefined;
    const status: PublishedReplica = {
      epoch: found.epoch(),
      boundary: { start: bytesOf(found.startArray()), end: bytesOf(found.endArray()) },
      replica: found.replica(),
      leads: found.leads(),
      term: found.term(),
      members: Array.from({ length: count }, (_, at) => memberOf(found.members(at))),
      membersAt: found.membersAt(),
      keySpaceId: found.keySpaceId(),
      isEmpty: found.isEmpty(),
      changing: found.changing(),
      catchingUp: found.catchingUp(),
      restored: found.restored(),
      version: found.version(),
      load: {
        bytes: found.bytes(),
        sessions: found.sessions(),
        writesPerSecond: found.writesPerSecond(),
        applyMicros: found.applyMicros(),
        queriesPerSecond: found.queriesPerSecond(),
        queryMicros: found.queryMicros(),
        fanOut: found.fanOut(),
        splitKey: bytesOf(found.splitKeyArray()),
        epochSinceMs: found.epochSinceMs(),
      },
    };
    return isReplica(status) ? status : undefined;
  },
});

interface Parts {
  readonly members: number;
  readonly start: number;
  readonly end: number;
  readonly splitKey: number;
}

function writeReplica(builder: MessageBuilder, status: PublishedReplica, parts: Parts): number {
  const { load } = status;
  ReplicaRecord.startReplicaRecord(builder);
  ReplicaRecord.addEpoch(builder, status.epoch);
  ReplicaRecord.addStart(builder, parts.start);
  ReplicaRecord.addEnd(builder, parts.end);
  ReplicaRecord.addReplica(builder, status.replica);
  ReplicaRecord.addLeads(builder, status.leads);
  ReplicaRecord.addTerm(builder, status.term);
  ReplicaRecord.addMembers(builder, parts.members);
  ReplicaRecord.addMembersAt(builder, status.membersAt);
  ReplicaRecord.addKeySpaceId(builder, status.keySpaceId);
  ReplicaRecord.addIsEmpty(builder, status.isEmpty);
  ReplicaRecord.addChanging(builder, status.changing);
  ReplicaRecord.addBytes(builder, load.bytes);
  ReplicaRecord.addWritesPerSecond(builder, load.writesPerSecond);
  ReplicaRecord.addQueriesPerSecond(builder, load.queriesPerSecond);
  ReplicaRecord.addQueryMicros(builder, load.queryMicros);
  ReplicaRecord.addFanOut(builder, load.fanOut);
  ReplicaRecord.addSplitKey(builder, parts.splitKey);
  ReplicaRecord.addEpochSinceMs(builder, load.epochSinceMs);
  ReplicaRecord.addVersion(builder, status.version);
  ReplicaRecord.addCatchingUp(builder, status.catchingUp);
  ReplicaRecord.addRestored(builder, status.restored);
  ReplicaRecord.addSessions(builder, load.sessions);
  ReplicaRecord.addApplyMicros(builder, load.applyMicros);
  return ReplicaRecord.endReplicaRecord(builder);
}

const STOP = { NONE: 0, DEFERS_WILLS: 1, PUBLISHES_WILLS: 2 } as const;

const stores = table<PublishedStore>({
  write(
    builder,
    {
      host,
      node,
      thread,
      zone,
      name,
      cores,
      draining,
      isFull,
      stop,
      delays,
      capacityBytes,
      lags,
      brokenLinks,
      services,
      version,
    },
  ) {
    const words = builder.createString(name);
    const place = builder.createString(zone);
    const taken = StoreRecord.createServicesVector(builder, services as number[]);
    const behind = lags === undefined ? 0 : writeLags(builder, lags);
    const broken = brokenLinks?.length ? StoreRecord.createBrokenLinksVector(builder, [...brokenLinks]) : 0;
    return StoreRecord.createStoreRecord(
      builder,
      host,
      words,
      cores,
      draining,
      taken,
      version,
      node,
      thread,
      place,
      isFull,
      delays?.flushMs ?? 0,
      delays?.stallMs ?? 0,
      delays?.slow ?? 0,
      capacityBytes ?? -1,
      stop === undefined ? STOP.NONE : stop.defersWills ? STOP.DEFERS_WILLS : STOP.PUBLISHES_WILLS,
      behind,
      broken,
      brokenLinks !== undefined,
    );
  },
  read(buffer) {
    const found = StoreRecord.getRootAsStoreRecord(buffer);
    const store = {
      host: found.host(),
      node: found.node() || found.host(),
      thread: found.thread(),
      zone: found.zone() ?? '',
      name: found.name() ?? '',
      cores: found.cores(),
      draining: found.draining(),
      isFull: found.full(),
      stop: found.stop() === STOP.NONE ? undefined : { defersWills: found.stop() === STOP.DEFERS_WILLS },
      delays:
        found.flushMs() === 0
          ? undefined
          : { flushMs: found.flushMs(), stallMs: found.stallMs(), slow: found.slow() },
      capacityBytes: found.room() >= 0 ? Math.floor(found.room()) : undefined,
      ...(found.lagsLength() > 0 && { lags: readLags(found) }),
      ...(found.watchesLinks() && { brokenLinks: readBrokenLinks(found) }),
      services: [...bytesOf(found.servicesArray())],
      version: found.version(),
    };
    return isStore(store) ? store : undefined;
  },
});

function writeLags(builder: MessageBuilder, lags: readonly Lag[]): number {
  const records = lags.map(({ range, step, doneBytes, leftBytes, bytesPerSecond, restarts }) =>
    LagRecord.createLagRecord(
      builder,
      range,
      LAG_STEPS.indexOf(step),
      doneBytes,
      leftBytes,
      bytesPerSecond,
      restarts,
    ),
  );
  return StoreRecord.createLagsVector(builder, records);
}

/** Leaves out the records that are malformed, or whose step only a later release knows. */
function readLags(store: StoreRecord): Lag[] {
  const records = Array.from({ length: Math.min(store.lagsLength(), LAGS_MAX) }, (_, at) => store.lags(at)!);
  return records.flatMap(found => {
    const step = LAG_STEPS[found.step()];
    const figures = {
      range: found.range(),
      doneBytes: found.doneBytes(),
      leftBytes: found.leftBytes(),
      bytesPerSecond: found.bytesPerSecond(),
      restarts: found.restarts(),
    };
    return step !== undefined && Object.values(figures).every(isCount) ? [{ step, ...figures }] : [];
  });
}

function readBrokenLinks(store: StoreRecord): number[] {
  const length = Math.min(store.brokenLinksLength(), BROKEN_LINKS_MAX);
  return Array.from({ length }, (_, at) => store.brokenLinks(at)!).filter(isId);
}

/** Encodes a replica's status into a new buffer, and asserts that it is within the limits. */
export function encodeReplica(status: PublishedReplica): Uint8Array {
  assert(isReplica(status), 'a local status is well-formed');
  return replicas.encode(status);
}

/** Decodes a replica's status. It returns undefined for malformed input, and never throws. */
export function decodeReplica(bytes: Uint8Array): PublishedReplica | undefined {
  return bytes.length > STATUS_BYTES_MAX ? undefined : replicas.decode(bytes);
}

/** Encodes a store's status into a new buffer, and asserts that it is within the limits. */
export function encodeStore(store: PublishedStore): Uint8Array {
  assert(isStore(store), 'a local status is well-formed');
  return stores.encode(store);
}

/** Decodes a store's status. It returns undefined for malformed input, and never throws. */
export function decodeStore(bytes: Uint8Array): PublishedStore | undefined {
  return bytes.length > STATUS_BYTES_MAX ? undefined : stores.decode(bytes);
}

/** Returns the shared map's key for a store's status. */
export function storeKey(store: number): string {
  return `s/${store.toString(36)}`;
}

/** Returns the shared map's key for a replica's status. */
export function replicaKey(store: number, range: number): string {
  return `r/${store.toString(36)}/${range.toString(36)}`;
}

/**
 * Parses a status key. The range is 0 for a store's own entry, and the result is undefined for any other kind of key.
 */
export function statusKey(key: string): { readonly store: number; readonly range: number } | undefined {
  const parts = /^(?:s\/([0-9a-z]{1,11})|r\/([0-9a-z]{1,11})\/([0-9a-z]{1,11}))$/.exec(key);
  if (parts === null) return undefined;
  const store = Number.parseInt(parts[1] ?? parts[2]!, 36);
  const range = parts[3] === undefined ? 0 : Number.parseInt(parts[3], 36);
  const isOurs = isId(store) && (parts[3] === undefined || isId(range));
  return isOurs && key === (range === 0 ? storeKey(store) : replicaKey(store, range))
    ? { store, range }
    : undefined;
}

function bytesOf(array: Uint8Array | null): Uint8Array {
  // Copy the bytes, because a view would keep the packet alive or change when it is reused.
  return array === null ? new Uint8Array() : new Uint8Array(array);
}

function memberOf(found: RangeMember | null): Member {
  return {
    replica: found?.replica() ?? 0,
    store: found?.store() ?? 0,
    role: (found?.role() ?? -1) as MemberRole,
  };
}

function isStore({ host, node, zone, name, cores, services }: PublishedStore): boolean {
  return (
    [host, node].every(id => id === NO_HOST || isId(id)) &&
    [name, zone].every(({ length }) => length <= NAME_LENGTH_MAX) &&
    Number.isSafeInteger(cores) &&
    cores > 0 &&
    services.length <= SERVICES_MAX &&
    services.every(service => isCount(service) && service <= 0xff)
  );
}

function isReplica(status: PublishedReplica): boolean {
  const { boundary, members, load } = status;
  const figures = LOAD_FIGURES.map(figure => load[figure]);
  return (
    [status.epoch, status.replica, status.keySpaceId].every(isId) &&
    [status.term, status.membersAt, load.epochSinceMs].every(isCount) &&
    [boundary.start, boundary.end, load.splitKey].every(({ length }) => length <= BOUNDARY_BYTES_MAX) &&
    Buffer.compare(boundary.start, boundary.end) < 0 &&
    figures.every(figure => Number.isFinite(figure) && figure >= 0) &&
    members.length > 0 &&
    members.length <= MEMBERS_MAX &&
    members.every(({ replica, store, role }) => isId(replica) && isId(store) && isRole(role))
  );
}

function isRole(role: number): boolean {
  return role === MEMBER.VOTER || role === MEMBER.LEARNER;
}

function isId(value: number): boolean {
  return Number.isSafeInteger(value) && value > 0;
}

function isCount(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}
