import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { copyOf } from '../keys.js';
import { union } from '../kv.js';
import { ENTRY, type Entry } from '../raft/ready.js';
import { type Descriptor, type Merging, type ReplicaRole, storesOf } from './descriptor.js';

/** The command types of a range's log. An entry's data is the type byte, the epoch, and then the body. */
export const COMMAND = {
  /** A command for the coprocessor. The body is the input of `Coprocessor.mutate`. */
  SERVICE: 0,
  /** Splits off the keys from `key` on as the range `child`. Body: u53 child, blob key. */
  SPLIT: 1,
  /**
   * Sets the desired members, unless they have changed since `membersAt`. Body: u53 membersAt, u16 count, (u53 store,
   * u8 role)….
   */
  CONFIGURE: 2,
  /** Freezes the source range of a merge. Body: u53 target, u53 target's epoch, u53 target's membersAt. */
  PREPARE_MERGE: 3,
  /**
   * Makes the target range absorb the source. Body: u53 target's membersAt, u53 source, u53 source's epoch, u53 index
   * of its PREPARE_MERGE, u16 count, u53 store…, source's boundary, [u32 source's merge fingerprint].
   */
  COMMIT_MERGE: 4,
  /** Raises the target's epoch, so that a prepared merge can no longer be committed. It has no body. */
  FENCE: 5,
  /** Unfreezes the source once the target's epoch has moved on. Body: u53 index of the PREPARE_MERGE entry. */
  ROLL_BACK_MERGE: 6,
  /**
   * Reduces the members to the survivors of a lost quorum, and skips the epochs and replica ids of lost entries. It
   * applies at any epoch. Optional body, only in a forced recovery: u53 nowMs, and the body of a SPLIT whose
   * child is deleted.
   */
  RECOVER: 7,
  /** Deletes a range that was never written to. It has no body. */
  DISCARD: 9,
  /** Raises the range's storage format once all stores support it. Body: u8 version. */
  RAISE: 10,
} as const;

/** The possible outcomes of a proposed command. */
export const OUTCOME = {
  /** The command was applied. The bytes are the coprocessor's output, if any. */
  DONE: 0,
  /** An earlier proposal with the same sequence number was applied. Its output was not kept. */
  DONE_BEFORE: 1,
  /** The command was rejected because its epoch is stale or the range is gone. The bytes are the range's descriptor. */
  WRONG_RANGE: 2,
  /** The command was rejected because the range is frozen for a merge. */
  MERGING: 3,
  /** The command was rejected because a precondition of its type does not hold. */
  REFUSED: 4,
  /** The command was rejected because this replica is not the leader and cannot forward it to one. */
  NOT_LEADER: 5,
  /** The command was rejected because too many proposals are in flight. */
  OVERLOADED: 6,
  /** The outcome is unknown: the command may have been applied, or may be applied later. */
  UNKNOWN: 7,
  /** The sequence number is too old to tell whether the command was applied. It will not be applied from now on. */
  FORGOTTEN: 8,
  /** The command was rejected because an earlier command of its session has not been applied yet. */
  EARLY: 9,
} as const;
export type Outcome = (typeof OUTCOME)[keyof typeof OUTCOME];

/** The size of a command's fixed header, which is the type byte and the epoch. */
const COMMAND_HEAD_BYTES = 9;
/**
 * This flag in the type byte says that a u32 follows the epoch: the distance from the entry's sequence number down to
 * the proposer's lowest unanswered one. Records of version 1 never have the flag.
 */
const HAS_LOWEST = 0x80;
/**
 * This flag on a SERVICE command marks a batch of commands, each a blob, that applies only after all earlier proposals
 * of its session (kv/propose/proposal-queue.ts).
 */
const IN_ORDER = 0x40;
const LOWEST_BYTES = 4;

/** The header that precedes a command's body. */
export interface CommandHead {
  /** One of {@link COMMAND}, or a type from a newer release. */
  command: number;
  epoch: number;
  /** The proposer will never retry a sequence number below this one. It is 0 if the command does not say. */
  lowest: number;
  isInOrder: boolean;
}

/** Reads the header of an entry's data into `head`. `sequence` is the entry's sequence number. */
export function readCommandHead(body: ByteReader, sequence: number, head: CommandHead): void {
  const first = body.u8();
  head.command = first & ~(HAS_LOWEST | IN_ORDER);
  head.isInOrder = (first & IN_ORDER) !== 0;
  head.epoch = body.u53();
  head.lowest = (first & HAS_LOWEST) === 0 ? 0 : Math.max(0, sequence - body.u32());
}

/** Checks that the data holds at least a header. Proposals that another store forwards need this check. */
export function isCommand(data: Uint8Array): boolean {
  if (data.length < COMMAND_HEAD_BYTES) return false;
  return (data[0]! & HAS_LOWEST) === 0 || data.length >= COMMAND_HEAD_BYTES + LOWEST_BYTES;
}

export function isInOrder(data: Uint8Array): boolean {
  return (data[0]! & IN_ORDER) !== 0;
}

export function beginCommand(writer: ByteWriter, command: number, epoch: number): ByteWriter {
  return writer.u8(command).u53(epoch);
}

/** The size of the header of a proposal queue's batch. */
export const IN_ORDER_HEAD_BYTES = COMMAND_HEAD_BYTES + LOWEST_BYTES;
const HEAD = new ByteWriter(IN_ORDER_HEAD_BYTES);

/** Writes the header of a proposal queue's batch into the space before its commands. `behind` is as in {@link serviceCommand}. */
export function commandsInOrder(epoch: number, behind: number, data: Uint8Array): Uint8Array {
  data.set(beginCommand(HEAD.reset(), COMMAND.SERVICE | HAS_LOWEST | IN_ORDER, epoch).u32(behind).bytes);
  return data;
}

/**
 * Encodes a command for the coprocessor. `behind` is the distance from its sequence number down to the proposer's
 * lowest unanswered one, or undefined if that is unknown.
 */
export function serviceCommand(epoch: number, body: Uint8Array, behind?: number): Uint8Array {
  const writer = new ByteWriter(COMMAND_HEAD_BYTES + LOWEST_BYTES + body.length);
  if (behind === undefined || behind > BEHIND_MAX) beginCommand(writer, COMMAND.SERVICE, epoch);
  else beginCommand(writer, COMMAND.SERVICE | HAS_LOWEST, epoch).u32(behind);
  return writer.raw(body).view();
}

const BEHIND_MAX = 0xffff_ffff;

export function splitCommand(epoch: number, child: number, key: Uint8Array): Uint8Array {
  return beginCommand(new ByteWriter(64), COMMAND.SPLIT, epoch).u53(child).blob(key).view();
}

export interface MemberSpec {
  readonly store: number;
  readonly role: ReplicaRole;
}

export function configureCommand(
  epoch: number,
  membersAt: number,
  places: readonly MemberSpec[],
): Uint8Array {
  const writer = beginCommand(new ByteWriter(64), COMMAND.CONFIGURE, epoch).u53(membersAt);
  writer.u16(places.length);
  for (const { store, role } of places) writer.u53(store).u8(role);
  return writer.view();
}

export function readMemberSpecs(body: ByteReader): MemberSpec[] {
  const out: MemberSpec[] = [];
  for (let left = body.u16(); left > 0; left--)
    out.push({ store: body.u53(), role: body.u8() as ReplicaRole });
  return out;
}

/** Encodes the PREPARE_MERGE for the source range, or returns undefined if the two ranges cannot merge. */
export function mergeCommand(source: Descriptor, target: Descriptor): Uint8Array | undefined {
  // If the target later becomes a source itself, its epoch rises, which lets this preparation be rolled back.
  if (target.merging !== undefined || storesOf(source) !== storesOf(target)) return undefined;
  // A range's counters are comparable only with those of ranges from the same bootstrap.
  if (source.keySpaceId !== target.keySpaceId) return undefined;
  if (union(source.boundary, target.boundary) === undefined) return undefined;
  const command = beginCommand(new ByteWriter(32), COMMAND.PREPARE_MERGE, source.epoch);
  return command.u53(target.id).u53(target.epoch).u53(target.membersAt).view();
}

/** Returns the target range of a PREPARE_MERGE entry, and 0 for any other entry. */
export function targetOf({ kind, data }: Entry): number {
  const isOne = kind !== ENTRY.CONFIGURATION && data[0] === COMMAND.PREPARE_MERGE;
  return isOne ? new ByteReader(data, COMMAND_HEAD_BYTES).u53() : 0;
}

/** Encodes the COMMIT_MERGE for the target. It describes the source, so all replicas of the target decide alike. */
export function commitMergeCommand(source: Descriptor, merging: Merging, fingerprint?: number): Uint8Array {
  const stores = source.members.map(({ store }) => store).sort((a, b) => a - b);
  const writer = beginCommand(new ByteWriter(128), COMMAND.COMMIT_MERGE, merging.targetEpoch);
  writer.u53(merging.targetMembersAt).u53(source.id).u53(source.epoch).u53(merging.at);
  writer.u16(stores.length);
  for (const store of stores) writer.u53(store);
  writer.blob(source.boundary.start).blob(source.boundary.end);
  return (fingerprint === undefined ? writer : writer.u32(fingerprint)).view();
}

export function fenceCommand(epoch: number): Uint8Array {
  return beginCommand(new ByteWriter(16), COMMAND.FENCE, epoch).view();
}

export function rollBackMergeCommand(epoch: number, preparedAt: number): Uint8Array {
  return beginCommand(new ByteWriter(24), COMMAND.ROLL_BACK_MERGE, epoch).u53(preparedAt).view();
}

/** The parameters of a forced recovery. */
export interface Recovery {
  readonly nowMs: number;
  /** The first key that a newer range has taken over. A key outside the range has no effect. */
  readonly end: Uint8Array;
  /** An unused range id, under which the keys from `end` on are deleted. */
  readonly child: number;
}

export function recoverCommand(epoch: number, forced: Recovery | undefined): Uint8Array {
  const writer = beginCommand(new ByteWriter(64), COMMAND.RECOVER, epoch);
  return (forced ? writer.u53(forced.nowMs).u53(forced.child).blob(forced.end) : writer).view();
}

/** Reads a key and returns a copy of it. */
export function readKey(body: ByteReader): Uint8Array {
  return copyOf(body.blob());
}

export function discardCommand(epoch: number): Uint8Array {
  return beginCommand(new ByteWriter(16), COMMAND.DISCARD, epoch).view();
}

export function raiseCommand(epoch: number, version: number): Uint8Array {
  return beginCommand(new ByteWriter(16), COMMAND.RAISE, epoch).u8(version).view();
}
