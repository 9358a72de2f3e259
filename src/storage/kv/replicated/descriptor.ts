import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Random } from '../../../common/base/env.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import { copyOf, recordKey } from '../keys.js';
import type { Boundary } from '../kv.js';
import type { Configuration, ReplicaId } from '../raft/configuration.js';
import { randomU53 } from './identity.js';
import { readRangeVersion } from './log-records.js';
import { RANGE_VERSION, RECORD } from './records.js';

/** The desired role of a member. A `LEAVING` replica stays a member until a configuration without it is applied. */
export const ROLE = { VOTER: 0, LEARNER: 1, LEAVING: 2 } as const;
export type ReplicaRole = (typeof ROLE)[keyof typeof ROLE];

export interface Member {
  readonly replica: ReplicaId;
  readonly store: number;
  readonly role: ReplicaRole;
}

/** Describes a range that is frozen, and takes no commands, until it is merged into `target`. */
export interface Merging {
  readonly target: number;
  /** The merge can be committed only while the target has this epoch. */
  readonly targetEpoch: number;
  /** The merge can be committed only while the target has this `membersAt`. */
  readonly targetMembersAt: number;
  /** The index of the PREPARE_MERGE entry. No later entry changes the source's data. */
  readonly at: number;
}

export interface Absorbed {
  readonly range: number;
  readonly epoch: number;
}

/**
 * A range's metadata. Only applied entries change it, so replicas at the same index hold equal descriptors.
 *
 * `epoch` rises with every change of the boundary, and for each key it rises across all ranges that ever held the key:
 * a split gives both halves the parent's epoch plus one, and a merge gives the union the greater epoch plus one. Of two
 * overlapping descriptors, the one with the greater epoch is therefore newer. Every command names the epoch that it was
 * proposed under.
 *
 * Replica ids are taken from `nextReplica` in rising order and never reused, so a lower id that is not a member has
 * been removed for good. `members` is the desired configuration, and `changing` is true until Raft has reached it.
 */
export interface Descriptor {
  /** The range id, from 1 to 2^53 - 2. It is never reused. */
  readonly id: number;
  /** Identifies the bootstrap that the range descends from. */
  readonly keySpaceId: number;
  /** One of SERVICE in keys.ts. */
  readonly service: number;
  /** The storage format that all replicas of the range support (RANGE_VERSION in records.ts). */
  readonly version: number;
  readonly epoch: number;
  readonly boundary: Boundary;
  /** The members, sorted by replica id. */
  readonly members: readonly Member[];
  /** The index of the entry that last changed `members`. */
  readonly membersAt: number;
  readonly changing: boolean;
  readonly nextReplica: ReplicaId;
  readonly merging: Merging | undefined;
  /** The ranges that were most recently merged into this one. */
  readonly absorbed: readonly Absorbed[];
  /** True until the first coprocessor command is applied. A range whose keys were all deleted does not count as empty. */
  readonly isEmpty: boolean;
}

export const BOUNDARY_KEY_BYTES_MAX = 4096;
export const MEMBERS_MAX = 64;
/**
 * A descriptor lists at most this many absorbed ranges. A replica that missed more merges is not replaced by the
 * target's snapshot, and is removed through dispatch.ts instead.
 */
export const ABSORBED_MAX = 64;

/** Returns the descriptor of a new key space's first range, whose only replica is on `store`. */
export function firstRange(boundary: Boundary, store: number, random: Random): Descriptor {
  return {
    id: randomId(random),
    keySpaceId: randomId(random),
    service: boundary.start[0]!,
    epoch: 1,
    boundary,
    version: RANGE_VERSION,
    members: [{ replica: FIRST_REPLICA, store, role: ROLE.VOTER }],
    membersAt: 1,
    changing: false,
    nextReplica: FIRST_REPLICA + 1,
    merging: undefined,
    absorbed: [],
    isEmpty: true,
  };
}

const FIRST_REPLICA = 1;

export function randomId(random: Random): number {
  return 1 + (randomU53(random) % (Number.MAX_SAFE_INTEGER - 2));
}

/** Returns the reason why a descriptor is invalid, or undefined if it is valid. */
export function descriptorError(descriptor: Descriptor): string | undefined {
  const { id, epoch, boundary, members, nextReplica, absorbed } = descriptor;
  if (!(id >= 1 && id < Number.MAX_SAFE_INTEGER)) return 'its id is out of bounds';
  if (epoch < 1) return 'its epoch is not positive';
  if (boundary.start.length === 0 || boundary.start.length > BOUNDARY_KEY_BYTES_MAX)
    return 'its start is empty or too long';
  if (boundary.end.length > BOUNDARY_KEY_BYTES_MAX) return 'its end is too long';
  if (Buffer.compare(boundary.start, boundary.end) >= 0) return 'it ends before it begins';
  if (members.length > MEMBERS_MAX) return 'it has too many members';
  if (absorbed.length > ABSORBED_MAX) return 'it names too many that it absorbed';
  const stores = new Set<number>();
  let previous = 0;
  for (const { replica, store, role } of members) {
    if (replica <= previous || replica >= nextReplica) return 'a replica id is out of order';
    if (role > ROLE.LEAVING) return 'a role is unknown';
    if (role !== ROLE.LEAVING && stores.has(store)) return 'a store has two of its replicas';
    if (role !== ROLE.LEAVING) stores.add(store);
    previous = replica;
  }
  return undefined;
}

/** Returns the Raft configuration that matches the members' desired roles. */
export function wantedConfiguration({ members }: Pick<Descriptor, 'members'>): Configuration {
  const of = (wanted: number) => members.filter(({ role }) => role === wanted).map(({ replica }) => replica);
  return { voters: of(ROLE.VOTER), outgoing: [], learners: of(ROLE.LEARNER) };
}

export function sameConfiguration(one: Configuration, other: Configuration): boolean {
  const same = (a: readonly ReplicaId[], b: readonly ReplicaId[]) =>
    a.length === b.length && a.every((replica, at) => replica === b[at]);
  return (
    same(one.voters, other.voters) && same(one.outgoing, other.outgoing) && same(one.learners, other.learners)
  );
}

export function memberOf({ members }: Pick<Descriptor, 'members'>, replica: ReplicaId): Member | undefined {
  return members.find(member => member.replica === replica);
}

/** Returns the members' stores as a sorted string, for comparison. */
export function storesOf({ members }: Pick<Descriptor, 'members'>): string {
  return members
    .map(({ store }) => store)
    .sort((a, b) => a - b)
    .join();
}

export function writeDescriptor(writer: ByteWriter, descriptor: Descriptor): ByteWriter {
  const { id, keySpaceId, service, version, epoch, boundary, members, membersAt, merging, absorbed } =
    descriptor;
  writer.u8(version).u53(id).u53(keySpaceId).u8(service).u53(epoch);
  writer.blob(boundary.start).blob(boundary.end);
  writer.u16(members.length);
  for (const { replica, store, role } of members) writer.u53(replica).u53(store).u8(role);
  writer.u53(membersAt).u53(descriptor.nextReplica);
  writer.u8(
    (descriptor.changing ? FLAG.CHANGING : 0) |
      (descriptor.isEmpty ? FLAG.EMPTY : 0) |
      (merging === undefined ? 0 : FLAG.MERGING),
  );
  if (merging !== undefined) {
    const { target, targetEpoch, targetMembersAt, at } = merging;
    writer.u53(target).u53(targetEpoch).u53(targetMembersAt).u53(at);
  }
  writer.u16(absorbed.length);
  for (const { range, epoch: at } of absorbed) writer.u53(range).u53(at);
  return writer;
}

/** Reads the output of {@link writeDescriptor}. The result shares no bytes with the reader. */
export function readDescriptor(reader: ByteReader): Descriptor {
  const version = readRangeVersion(reader);
  const id = reader.u53();
  const keySpaceId = reader.u53();
  const service = reader.u8();
  const epoch = reader.u53();
  const boundary = { start: copyOf(reader.blob()), end: copyOf(reader.blob()) };
  const members: Member[] = [];
  for (let left = reader.u16(); left > 0; left--)
    members.push({ replica: reader.u53(), store: reader.u53(), role: reader.u8() as ReplicaRole });
  const membersAt = reader.u53();
  const nextReplica = reader.u53();
  const flags = reader.u8();
  const merging =
    (flags & FLAG.MERGING) === 0
      ? undefined
      : {
          target: reader.u53(),
          targetEpoch: reader.u53(),
          targetMembersAt: reader.u53(),
          at: reader.u53(),
        };
  const absorbed: Absorbed[] = [];
  for (let left = reader.u16(); left > 0; left--) absorbed.push({ range: reader.u53(), epoch: reader.u53() });
  const changing = (flags & FLAG.CHANGING) !== 0;
  const isEmpty = (flags & FLAG.EMPTY) !== 0;
  return {
    id,
    keySpaceId,
    service,
    version,
    epoch,
    boundary,
    members,
    membersAt,
    changing,
    nextReplica,
    merging,
    absorbed,
    isEmpty,
  };
}

const FLAG = { CHANGING: 1, EMPTY: 2, MERGING: 4 } as const;

export function putDescriptor(writer: KvWriter, descriptor: Descriptor): void {
  const value = writeDescriptor(new ByteWriter(256), descriptor).view();
  writer.put(recordKey(new ByteWriter(16), RECORD.DESCRIPTOR, descriptor.id).view(), value);
}

/** Reads a range's stored descriptor. It returns undefined for a replica that has no state yet. */
export function getDescriptor(reader: KvReader, rangeId: number): Descriptor | undefined {
  const stored = reader.get(recordKey(new ByteWriter(16), RECORD.DESCRIPTOR, rangeId).view());
  return stored === undefined ? undefined : readDescriptor(new ByteReader(copyOf(stored)));
}
