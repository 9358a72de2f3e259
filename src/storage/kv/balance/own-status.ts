import type { ReplicaId } from '../raft/configuration.js';
import { type Descriptor, ROLE } from '../replicated/descriptor.js';
import type { Replica } from '../replicated/replica.js';
import { type ApplyLoad, ApplyMeter } from './apply-meter.js';
import {
  isSameLoad,
  MEMBER,
  type Member,
  type RangeLoad,
  type ReplicaStatus,
  type Silence,
} from './cluster-view.js';
import { SurgeMeter } from './surge.js';

export interface StatusSources {
  loadOf(range: number): ReportedLoad;
}

/** The part of a range's load that its coprocessor and its readers know. */
export type ReportedLoad = Omit<RangeLoad, 'epochSinceMs' | keyof ApplyLoad>;

/** A replica's cached status, and the inputs that it was built from. */
interface Known {
  readonly descriptor: Descriptor;
  readonly epochSinceMs: number;
  status: ReplicaStatus;
  /** For a range led here, maps each lagging follower to its match index and the time since which that is unchanged. */
  lagging: Map<ReplicaId, { readonly match: number; readonly sinceMs: number }> | undefined;
  /** The number of sessions at `status.grewAtMs`. It never falls, so a number that swings does not count as growth. */
  grownTo: number;
  readonly surge: SurgeMeter;
  scan: number;
}

const GROWTH = 1.1;

/**
 * Builds the statuses of a store's own replicas. An unchanged status stays the same object, and so does an unchanged
 * list, so consumers can cache by identity. Scanning a thousand idle replicas costs only the comparison of their
 * fields.
 */
export class OwnStatus {
  private readonly sources: StatusSources;
  private readonly byRange = new Map<number, Known>();
  private readonly meter = new ApplyMeter();
  private list: readonly ReplicaStatus[] = [];
  private scans = 0;

  constructor(sources: StatusSources) {
    this.sources = sources;
  }

  /** Returns the replicas' statuses, sorted by range. Replicas without a state are left out. */
  of(replicas: Iterable<Replica>, nowMs: number): readonly ReplicaStatus[] {
    const scan = ++this.scans;
    let count = 0;
    let isSame = true;
    for (const replica of replicas) {
      const { descriptor } = replica;
      if (descriptor === undefined) continue;
      count++;
      let known = this.byRange.get(replica.rangeId);
      const before = known?.status;
      if (known?.descriptor === descriptor) this.renew(known, replica, nowMs);
      else this.byRange.set(replica.rangeId, (known = this.begin(replica, descriptor, known, nowMs)));
      known.scan = scan;
      if (known.status !== before) isSame = false;
    }
    if (isSame && count === this.list.length) return this.list;
    for (const [range, known] of this.byRange) if (known.scan !== scan) this.byRange.delete(range);
    this.list = [...this.byRange.values()].map(({ status }) => status).sort(byRange);
    return this.list;
  }

  private begin(replica: Replica, descriptor: Descriptor, previous: Known | undefined, nowMs: number): Known {
    const {
      id: range,
      epoch,
      boundary,
      keySpaceId,
      version,
      isEmpty,
      membersAt,
      changing,
      merging,
    } = descriptor;
    const isSameEpoch = previous?.descriptor.epoch === epoch;
    const epochSinceMs = isSameEpoch ? previous.epochSinceMs : nowMs;
    const leads = replica.isLeader;
    const load = this.loadOf(replica, nowMs);
    const known: Known = {
      descriptor,
      grownTo: load.sessions,
      surge: previous?.surge ?? new SurgeMeter(),
      epochSinceMs,
      lagging: previous?.lagging,
      scan: 0,
      status: {
        range,
        epoch,
        boundary,
        keySpaceId,
        version,
        isEmpty,
        membersAt,
        leads,
        replica: replica.id,
        term: replica.raft.term,
        members: membersOf(descriptor),
        changing: changing || merging !== undefined,
        catchingUp: replica.isCatchingUp,
        restored: replica.raft.isRestored,
        load: { ...load, epochSinceMs },
        silent: NOBODY_SILENT,
      },
    };
    const silent = silentOf(known, replica, nowMs);
    if (silent.length > 0) known.status = { ...known.status, silent };
    return known;
  }

  private loadOf(replica: Replica, nowMs: number): ReportedLoad & ApplyLoad {
    return { ...this.sources.loadOf(replica.rangeId), ...this.meter.of(replica, nowMs) };
  }

  /** Updates the status of a replica whose descriptor has not changed. */
  private renew(known: Known, replica: Replica, nowMs: number): void {
    const { status } = known;
    const leads = replica.isLeader;
    const { term, isRestored: restored } = replica.raft;
    const catchingUp = replica.isCatchingUp;
    const load = this.loadOf(replica, nowMs);
    const silent = silentOf(known, replica, nowMs);
    const surgeSinceMs = known.surge.update(load.writesPerSecond, nowMs);
    if (
      status.surgeSinceMs === surgeSinceMs &&
      status.leads === leads &&
      status.term === term &&
      status.catchingUp === catchingUp &&
      status.restored === restored &&
      status.replica === replica.id &&
      isSameLoad(status.load, load) &&
      sameSilence(status.silent, silent)
    )
      return;
    const { epochSinceMs } = known;
    const hasGrown = load.sessions > known.grownTo * GROWTH;
    if (hasGrown) known.grownTo = load.sessions;
    known.status = {
      ...status,
      ...(hasGrown && { grewAtMs: nowMs }),
      surgeSinceMs,
      replica: replica.id,
      leads,
      term,
      catchingUp,
      restored,
      silent,
      load: { ...load, epochSinceMs },
    };
  }
}

const NOBODY_SILENT: readonly Silence[] = [];

function byRange(one: ReplicaStatus, other: ReplicaStatus): number {
  return one.range - other.range;
}

export function membersOf({ members }: Descriptor): Member[] {
  return members
    .filter(({ role }) => role !== ROLE.LEAVING)
    .map(({ replica, store, role }) => ({
      replica,
      store,
      role: role === ROLE.VOTER ? MEMBER.VOTER : MEMBER.LEARNER,
    }));
}

/**
 * Returns the followers that lag and have acknowledged no entry since the previous scan. Each chunk of a snapshot
 * begins the silence anew, so that a long copy is not taken for a dead replica.
 */
function silentOf(known: Known, replica: Replica, nowMs: number): readonly Silence[] {
  let silent: Silence[] | undefined;
  let { lagging } = known;
  if (replica.isLeader)
    for (const [follower, { match }] of replica.raft.progress) {
      const isWhole = follower === replica.id || match >= replica.raft.lastIndex;
      const before = lagging?.get(follower);
      if (isWhole) lagging?.delete(follower);
      else if (before?.match === match) {
        const sinceMs = Math.max(before.sinceMs, replica.copyingUntilMs.get(follower) ?? before.sinceMs);
        (silent ??= []).push({ replica: follower, sinceMs });
      } else (lagging ??= new Map()).set(follower, { match, sinceMs: nowMs });
    }
  else lagging = undefined;
  known.lagging = lagging?.size === 0 ? undefined : lagging;
  return silent ?? NOBODY_SILENT;
}

function sameSilence(one: readonly Silence[], other: readonly Silence[]): boolean {
  if (one === other) return true;
  return (
    one.length === other.length &&
    one.every(({ replica, sinceMs }, at) => replica === other[at]!.replica && sinceMs === other[at]!.sinceMs)
  );
}
