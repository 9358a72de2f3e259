import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { overlap, union } from '../kv.js';
import type { Configuration } from '../raft/configuration.js';
import { COMMAND, type MemberSpec, OUTCOME, type Outcome, readKey, readMemberSpecs } from './commands.js';
import {
  ABSORBED_MAX,
  BOUNDARY_KEY_BYTES_MAX,
  type Descriptor,
  MEMBERS_MAX,
  type Member,
  ROLE,
  sameConfiguration,
  storesOf,
  wantedConfiguration,
} from './descriptor.js';
import { assertVersionSupported } from './log-records.js';
import { localSpan } from './spans.js';
import type { RangeState } from './state.js';
import { type ApplyResult, type Turn, WAITS } from './turn.js';

/**
 * This file applies the commands that change ranges: splits, merges and membership changes. Each step is written in the
 * transaction that marks its entry as applied, so after a crash each store has either done it or does it again.
 * Decisions depend only on the range's own applied entries, so all replicas decide alike.
 *
 * A split is one entry in the parent's log. Every replica builds the child's replica from its own state, which is
 * identical at that index. The child starts as a group that has applied and compacted entry 1, on the same stores and
 * with the same replica ids. One transaction shrinks the parent and creates the child, so no key is in both. No command
 * is lost or applied to the wrong half: a command that was proposed earlier has the old epoch, and both halves answer
 * WRONG_RANGE. The child copies the parent's sessions, so it knows which proposals were applied. Messages for the child
 * may arrive before the local parent has applied the split, but the child gets no state while another replica here
 * holds its keys (replica-table.ts).
 *
 * A merge moves a source range into a target range on the same stores:
 * 1. PREPARE_MERGE at index i of the source's log raises its epoch by one, and names the target and the target's epoch
 *    t. No later entry changes the source's data or members.
 * 2. The source's leader waits until all its followers have durably stored the log up to i.
 * 3. COMMIT_MERGE in the target's log applies only if the target still has epoch t and the same members, on the
 *    source's stores. In one transaction, each store applies the source's log up to i (present by step 2), takes over
 *    its boundary, data and sessions, and removes its replica for good. The new epoch is one above the greater of both.
 * 4. Otherwise the target's members change, or its epoch passes t through a split, another merge, or a FENCE proposed
 *    for this purpose. This merge can then never be committed. The source's leader sees that in the target's local
 *    replica, or sees that this replica is gone while the source remains. It proposes ROLL_BACK_MERGE, and the source
 *    resumes at a new epoch.
 *
 * The first entry in the target's log that changes its epoch or members thus decides between commit and rollback.
 * - No key is lost or held twice. The source's replica stays until the target applies step 3, in a single transaction.
 * - No write is lost. The source committed every acknowledged write before i, and the target accepts commands for those
 *   keys only after it has applied the source's log up to i.
 * - No read is stale. The source's leader applied PREPARE_MERGE before it proposed COMMIT_MERGE, and any later leader
 *   has that entry in its log and applies it before it serves reads (replica.ts).
 * - A replica that joins the target later gets a snapshot that is past step 3, or whose members do not include it. Step
 *   3 is refused while a member is joining.
 */
export interface TransitionHost {
  /** Creates this store's replica of `child`, whose data is already in the engine. */
  createChild(child: Descriptor, configuration: Configuration, parent: RangeState, turn: Turn): void;
  /**
   * Returns the state of the source's local replica with all entries up to `preparedAt` applied, or 'waits' while it
   * installs a snapshot. If the source's replica is gone, the replica of `target` cannot continue and is destroyed.
   */
  preparedSource(source: number, preparedAt: number, target: number, turn: Turn): RangeState | 'waits';
  /**
   * Destroys a range that was never written to. Any earlier write would have been applied by now, so no data is lost.
   */
  discard(state: RangeState, turn: Turn): void;
  /** Removes the source's replica for good, but leaves its data for the target. */
  removeAbsorbed(source: RangeState, target: Descriptor, turn: Turn): void;
}

/** Applies a command that changes the range itself, and returns one of OUTCOME or WAITS. */
export function applyTransition(
  state: RangeState,
  command: number,
  body: ByteReader,
  index: number,
  turn: Turn,
  host: TransitionHost,
): ApplyResult {
  switch (command) {
    case COMMAND.SPLIT:
      return split(state, body.u53(), readKey(body), turn, host);
    case COMMAND.CONFIGURE:
      return configure(state, body.u53(), readMemberSpecs(body), index);
    case COMMAND.PREPARE_MERGE:
      return prepareMerge(state, body, index);
    case COMMAND.COMMIT_MERGE:
      return commitMerge(state, body, turn, host);
    case COMMAND.FENCE:
      if (state.descriptor.merging !== undefined) return OUTCOME.REFUSED;
      state.change({ epoch: state.descriptor.epoch + 1 });
      return OUTCOME.DONE;
    case COMMAND.ROLL_BACK_MERGE:
      return rollBackMerge(state, body.u53());
    case COMMAND.RECOVER:
      return recover(state, body, index, turn, host);
    case COMMAND.DISCARD:
      if (!state.descriptor.isEmpty || state.descriptor.merging !== undefined) return OUTCOME.REFUSED;
      host.discard(state, turn);
      return OUTCOME.DONE;
    case COMMAND.RAISE:
      return raise(state, body.u8());
    default:
      // The command belongs to a newer storage format, and is never proposed to a range below that.
      return OUTCOME.REFUSED;
  }
}

function raise(state: RangeState, version: number): Outcome {
  assertVersionSupported(version);
  if (version <= state.descriptor.version) return OUTCOME.REFUSED;
  state.change({ version });
  return OUTCOME.DONE;
}

function isJoint({ outgoing }: Configuration): boolean {
  return outgoing.length > 0;
}

function split(
  state: RangeState,
  child: number,
  key: Uint8Array,
  turn: Turn,
  host: Pick<TransitionHost, 'createChild'>,
): Outcome {
  const { descriptor, configuration } = state;
  const { boundary, epoch } = descriptor;
  if (descriptor.merging !== undefined || isJoint(configuration)) return OUTCOME.REFUSED;
  const isInside = Buffer.compare(boundary.start, key) < 0 && Buffer.compare(key, boundary.end) < 0;
  if (!isInside || key.length > BOUNDARY_KEY_BYTES_MAX || child === 0 || child === descriptor.id)
    return OUTCOME.REFUSED;
  turn.settle(state.coprocessor);
  if (state.coprocessor.checkSplit?.(key, turn.writer) !== undefined) return OUTCOME.REFUSED;
  state.sessions.finish(turn.writer);
  state.change({ epoch: epoch + 1, boundary: { start: boundary.start, end: key } });
  const roles = (member: Member): Member[] => {
    const { replica, store } = member;
    if (configuration.voters.includes(replica)) return [{ replica, store, role: ROLE.VOTER }];
    if (configuration.learners.includes(replica)) return [{ replica, store, role: ROLE.LEARNER }];
    return [];
  };
  const childDescriptor: Descriptor = {
    ...descriptor,
    id: child,
    epoch: epoch + 1,
    boundary: { start: key, end: boundary.end },
    // The child does not inherit a membership change that the parent has in progress.
    members: descriptor.members.flatMap(roles),
    membersAt: 1,
    changing: false,
  };
  const childConfiguration = wantedConfiguration(childDescriptor);
  copyLocal(descriptor, child, turn);
  const lower = state.descriptor.boundary;
  state.coprocessor.split?.({ lower, upper: childDescriptor.boundary, child }, turn.writer);
  host.createChild(childDescriptor, childConfiguration, state, turn);
  state.coprocessor.reset(lower, turn.writer, true);
  return OUTCOME.DONE;
}

/** Copies the parent's per-range records, such as its counters, to the child. */
function copyLocal({ service, id }: Descriptor, child: number, turn: Turn): void {
  const from = localSpan(service, id);
  const to = localSpan(service, child);
  // A range has two records for each recent will. One buffer for all of them takes half the time of an object for each.
  const copies = new ByteWriter(256);
  turn.writer.scan(from.start, from.end, (key, value) => {
    const rest = key.subarray(from.start.length);
    copies
      .u32(to.start.length + rest.length)
      .raw(to.start)
      .raw(rest)
      .blob(value);
    return true;
  });
  for (const reader = new ByteReader(copies.view()); reader.remaining > 0;)
    turn.writer.put(reader.blob(), reader.blob());
}

function configure(
  state: RangeState,
  membersAt: number,
  places: readonly MemberSpec[],
  index: number,
): Outcome {
  const { descriptor } = state;
  if (descriptor.merging !== undefined || descriptor.membersAt !== membersAt) return OUTCOME.REFUSED;
  const stores = new Set(places.map(({ store }) => store));
  if (stores.size !== places.length || !places.some(({ role }) => role === ROLE.VOTER))
    return OUTCOME.REFUSED;
  if (places.some(({ store, role }) => role >= ROLE.LEAVING || store === 0)) return OUTCOME.REFUSED;
  let { nextReplica } = descriptor;
  const members: Member[] = descriptor.members.map(member => {
    // A leaving member can be kept after all, because it has not been told that it is gone.
    const place = places.find(({ store }) => store === member.store);
    return { ...member, role: place?.role ?? ROLE.LEAVING };
  });
  for (const { store, role } of places)
    if (!members.some(member => member.store === store))
      members.push({ replica: nextReplica++, store, role });
  if (members.length > MEMBERS_MAX) return OUTCOME.REFUSED;
  const wanted = wantedConfiguration({ members });
  const changing =
    !sameConfiguration(state.configuration, wanted) || members.some(({ role }) => role === ROLE.LEAVING);
  state.change({ members, nextReplica, membersAt: index, changing });
  return OUTCOME.DONE;
}

function isSettled({ descriptor, configuration }: RangeState): boolean {
  return !descriptor.changing && !isJoint(configuration) && descriptor.merging === undefined;
}

function prepareMerge(state: RangeState, body: ByteReader, at: number): Outcome {
  const merging = { target: body.u53(), targetEpoch: body.u53(), targetMembersAt: body.u53(), at };
  if (!isSettled(state) || merging.target === state.descriptor.id) return OUTCOME.REFUSED;
  state.change({ epoch: state.descriptor.epoch + 1, merging });
  return OUTCOME.DONE;
}

function rollBackMerge(state: RangeState, preparedAt: number): Outcome {
  if (state.descriptor.merging?.at !== preparedAt) return OUTCOME.REFUSED;
  state.change({ epoch: state.descriptor.epoch + 1, merging: undefined });
  return OUTCOME.DONE;
}

function commitMerge(state: RangeState, body: ByteReader, turn: Turn, host: TransitionHost): ApplyResult {
  const membersAt = body.u53();
  const range = body.u53();
  const sourceEpoch = body.u53();
  const preparedAt = body.u53();
  const stores: number[] = [];
  for (let left = body.u16(); left > 0; left--) stores.push(body.u53());
  const sourceBoundary = { start: readKey(body), end: readKey(body) };
  const { descriptor } = state;
  // These checks give the same result on every replica, because the entry describes the source.
  if (!isSettled(state) || descriptor.membersAt !== membersAt) return OUTCOME.REFUSED;
  if (storesOf(descriptor) !== stores.join()) return OUTCOME.REFUSED;
  const boundary = union(descriptor.boundary, sourceBoundary);
  if (boundary === undefined) return OUTCOME.REFUSED;
  turn.settle(state.coprocessor);
  if (body.remaining > 0 && body.u32() !== state.coprocessor.mergeFingerprint?.(turn.writer))
    return OUTCOME.REFUSED;
  const source = host.preparedSource(range, preparedAt, descriptor.id, turn);
  if (source === 'waits') return WAITS;
  turn.settle(source.coprocessor);
  source.sessions.finish(turn.writer);
  const absorbed = [
    ...descriptor.absorbed,
    ...source.descriptor.absorbed,
    { range, epoch: sourceEpoch },
  ].slice(-ABSORBED_MAX);
  const epoch = Math.max(descriptor.epoch, sourceEpoch) + 1;
  const isEmpty = descriptor.isEmpty && source.descriptor.isEmpty;
  const version = Math.max(descriptor.version, source.descriptor.version);
  state.change({ boundary, epoch, absorbed, isEmpty, version });
  state.sessions.merge(source.sessions, turn.writer);
  state.coprocessor.absorb?.(boundary, range, turn.writer);
  host.removeAbsorbed(source, state.descriptor, turn);
  state.coprocessor.reset(boundary, turn.writer, true);
  return OUTCOME.DONE;
}

/** A recovery advances the epoch and replica ids by this much, past any value that the lost majority may have used. */
export const RECOVERY_STEP = 2 ** 20;

type Extent = Pick<Descriptor, 'keySpaceId' | 'epoch' | 'boundary'>;

/** Returns whether `newer` overlaps `older`, descends from the same bootstrap, and is ahead of it by a recovery. */
export function isRecoveredOver(newer: Extent, older: Extent): boolean {
  return (
    newer.keySpaceId === older.keySpaceId &&
    newer.epoch - older.epoch >= RECOVERY_STEP / 2 &&
    overlap(newer.boundary, older.boundary)
  );
}

/**
 * Completes a forced recovery: only the replicas of the forced configuration remain members. If that is one, no other
 * replica ever applies the entry, because later members start from a snapshot. If there are more, all releases must apply
 * it alike, so only the descriptor changes.
 */
function recover(
  state: RangeState,
  body: ByteReader,
  index: number,
  turn: Turn,
  host: TransitionHost,
): Outcome {
  const { descriptor, configuration } = state;
  const inForce = [...configuration.voters, ...configuration.learners];
  const members = descriptor.members
    .filter(({ replica }) => inForce.includes(replica))
    .map(member => ({
      ...member,
      role: configuration.voters.includes(member.replica) ? ROLE.VOTER : ROLE.LEARNER,
    }));
  state.change({
    members,
    membersAt: index,
    changing: false,
    nextReplica: descriptor.nextReplica + RECOVERY_STEP,
    epoch: descriptor.epoch + RECOVERY_STEP,
  });
  if (members.length > 1 || body.remaining === 0) return OUTCOME.DONE;
  const nowMs = body.u53();
  // A range has taken over the upper keys in a split that the survivor missed. With its new epoch, the recovered range
  // would replace that range and its newer data. So they go to a child without members, whose data is deleted.
  split(state, body.u53(), readKey(body), turn, {
    createChild: (child, ...rest) => host.createChild({ ...child, members: [] }, ...rest),
  });
  turn.touch(state.coprocessor);
  state.coprocessor.recover?.(nowMs, turn.writer);
  return OUTCOME.DONE;
}
