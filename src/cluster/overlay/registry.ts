import { rendezvousPick } from '../../common/base/rendezvous.js';
import { TIMINGS } from '../../common/base/timings.js';
import { Replicator } from '../crdt/anti-entropy.js';
import { OrMap } from '../crdt/or-map.js';
import type { HostId } from '../underlay/message.js';
import { Absentees } from './absentees.js';
import { encodeEntry } from './codec.js';
import type { Context } from './context.js';
import {
  type Found,
  isLater,
  keyOfHost,
  MEMBERS,
  readDots,
  splitName,
  type Visible,
  WITHDRAWN,
} from './entry.js';
import { ENTRIES_MAX } from './limits.js';
import { decodeWithdrawn, isWithdrawn, Withdrawals, type Withdrawn } from './withdrawals.js';

/** This limit is well above `ENTRIES_MAX`, which concurrent writers can overshoot, so that members always fit. */
const KEYS_MAX = 4 * ENTRIES_MAX;

/** Origins without a live entry that the map remembers. */
const DORMANT_MAX = 4_096;

/**
 * `settle` runs at most this many rounds. This host's writes only react to other hosts', so the second is usually
 * empty.
 */
const ROUNDS_MAX = 8;

/** A hold that is overdue by this much expired while this host was stalled and heard nothing, so it starts again. */
const LATE_MS = 1_000;

export interface RegistryObserver {
  /** Reports a changed entry. `before` is undefined for a new entry, and `after` for a removed one. */
  onEntry(before: Visible | undefined, after: Visible | undefined): void;
}

interface Registration {
  readonly stamp: number;
  readonly encoded: Uint8Array;
}

/** The state of one name: its visible value, and the owners of its entries. */
interface Slot {
  visible: Visible | undefined;
  /** The entry that was last visible. Older writes by its owner are stale and are ignored. */
  latest: Visible | undefined;
  owners: readonly HostId[];
}

/**
 * Holds one agent's replicated entries: its members and all its maps. They share one replicator, and so one digest
 * exchange. The visible entries are derived from the replicated map and the landscape, by the rules in overlay.ts.
 */
export class Registry {
  readonly replicator: Replicator;
  private readonly context: Context;
  private readonly observer: RegistryObserver;
  /** Hosts that carry the agent, without this one. */
  private readonly landscape: ReadonlySet<HostId>;
  private readonly slots = new Map<string, Slot>();
  private readonly maps = new Map<string, Map<string, Visible>>();
  /** The owned entries that this host has written and not withdrawn. */
  private readonly registrations = new Map<string, Registration>();
  private readonly ownedNames = new Map<HostId, Set<string>>();
  /** Each other host's list of withdrawals, with the stamp of that list. */
  private readonly withdrawn = new Map<HostId, Withdrawn & { readonly stamp: number }>();
  private readonly withdrawals = new Withdrawals();
  /** The names whose entries are missing but still visible, with the time at which each hold ends, earliest first. */
  private readonly holds = new Map<string, number>();
  private readonly absentees: Absentees;
  private wasClosed = false;
  /** The latest stamp of a write of this host. */
  private drawn = 0;

  constructor(context: Context, landscape: ReadonlySet<HostId>, observer: RegistryObserver) {
    this.context = context;
    this.landscape = landscape;
    this.observer = observer;
    this.absentees = new Absentees(context.env);
    const map = new OrMap(context.own, { keysMax: KEYS_MAX, dormantMax: DORMANT_MAX });
    this.replicator = new Replicator(map, context.env.random);
  }

  get sweepMs(): number {
    return Math.min(this.absentees.nextMs, this.holds.values().next().value ?? Number.POSITIVE_INFINITY);
  }

  entries(): Readonly<Record<string, number>> {
    const { replicator, slots, registrations, withdrawn, holds, absentees } = this;
    return {
      agentKeys: replicator.map.size,
      agentOrigins: replicator.map.originCount,
      agentNews: replicator.newsHeld,
      slots: slots.size,
      registrations: registrations.size,
      withdrawn: withdrawn.size,
      holds: holds.size,
      absentees: absentees.size,
    };
  }

  // -- Visible entries ---------------------------------------------------------------------------------------

  get(map: string, key: string): Visible | undefined {
    return this.maps.get(map)?.get(key);
  }

  of(map: string): ReadonlyMap<string, Visible> {
    return this.maps.get(map) ?? NOTHING;
  }

  // -- Local writes ------------------------------------------------------------------------------------------

  /** Writes an entry, and returns false if the agent has too many entries. */
  set(map: string, key: string, bytes: Uint8Array, isOwned: boolean): boolean {
    const name = `${map}/${key}`;
    const before = this.slots.get(name);
    if (before === undefined && map !== MEMBERS && this.slots.size >= ENTRIES_MAX) return false;
    const stamp = this.nextStamp(before?.visible?.stamp ?? 0);
    const encoded = encodeEntry(stamp, isOwned, bytes);
    if (!this.replicator.set(name, encoded)) return false;
    if (isOwned) this.registrations.set(name, { stamp, encoded });
    else this.withdraw(name);
    this.settle();
    return true;
  }

  /** Deletes an entry, unless another host owns it. */
  delete(map: string, key: string): void {
    const name = `${map}/${key}`;
    const owner = this.slots.get(name)?.visible?.owner ?? 0;
    this.withdraw(name);
    if (owner === 0 || owner === this.context.own) this.replicator.remove(name);
    this.settle();
  }

  /** Returns a stamp that is later than every stamp this host has issued or seen, and later than `overwritten`. */
  private nextStamp(overwritten: number): number {
    const { clock, env } = this.context;
    this.drawn = Math.max(clock.next(env.clock.wallMs()), overwritten + 1, this.drawn + 1);
    return this.drawn;
  }

  private withdraw(name: string): void {
    const registration = this.registrations.get(name);
    if (registration === undefined) return;
    this.registrations.delete(name);
    this.withdrawals.add(registration.stamp, this.context.env.clock.monotonicMs());
    this.publishWithdrawals();
  }

  /** Publishes this host's withdrawals, so that other hosts can tell deliberate removals from losses. */
  private publishWithdrawals(): void {
    const name = `${WITHDRAWN}/${keyOfHost(this.context.own)}`;
    const stamp = this.nextStamp(this.registrations.get(name)?.stamp ?? 0);
    const encoded = encodeEntry(stamp, true, this.withdrawals.encode());
    this.registrations.set(name, { stamp, encoded });
    this.replicator.set(name, encoded);
  }

  // -- Joining and leaving -----------------------------------------------------------------------------------

  /** Leaves the agent: it hides all entries and drops this host's registrations. */
  close(): void {
    this.wasClosed = true;
    this.replicator.setNeighbours([]);
    this.replicator.takeSends();
    this.registrations.clear();
    this.slots.clear();
    this.maps.clear();
    this.ownedNames.clear();
    this.withdrawn.clear();
    this.holds.clear();
    this.absentees.clear();
  }

  /** Rejoins the agent. Others may have missed the absence, so all earlier registrations are published as withdrawn. */
  open(): void {
    if (!this.wasClosed) return;
    this.withdrawals.addAll(this.nextStamp(0));
    this.publishWithdrawals();
    for (const name of [...this.replicator.map.keys()]) this.refresh(name);
    this.settle();
  }

  // -- Inputs ------------------------------------------------------------------------------------------------

  /** A host has joined or left the landscape. */
  onHost(host: HostId): void {
    const isHere = this.isHere(host);
    if (isHere) this.absentees.delete(host);
    for (const name of [...(this.ownedNames.get(host) ?? NO_NAMES)]) this.refresh(name);
    if (!isHere) this.withdrawn.delete(host);
    this.settle();
  }

  tick(nowMs: number): void {
    this.replicator.tick(nowMs);
  }

  /** Refreshes all changed names. It must be called after each call into the replicator. */
  settle(): void {
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const names = this.replicator.takeChanges();
      if (names.length === 0) return;
      for (const name of names) this.refresh(name);
    }
  }

  /**
   * Removes the entries of absent hosts for which this host is responsible, and ends the holds on entries that were not
   * rewritten in time.
   */
  sweep(nowMs: number, ids: readonly HostId[]): void {
    for (const host of this.absentees.takeDue(nowMs, id => this.ownedNames.has(id))) {
      if (rendezvousPick(host, ids) !== this.context.own) {
        this.absentees.again(host, nowMs);
        continue;
      }
      this.absentees.done(host, nowMs);
      for (const name of this.ownedNames.get(host)!) {
        const found = readDots(name, this.replicator.map.entries(name));
        if (found.some(({ owner }) => owner === host)) this.replicator.removeOf(name, host);
      }
    }
    for (const [name, untilMs] of this.holds) {
      if (untilMs > nowMs) break;
      if (nowMs - untilMs > LATE_MS) this.holds.delete(name);
      this.refresh(name);
    }
    this.settle();
  }

  private isHere(host: HostId): boolean {
    return host === this.context.own || this.landscape.has(host);
  }

  // The state of one name: its visible entry, and the hosts that own entries under it.

  /** Recomputes the visible entry of a name, and repairs this host's own registration under it. */
  private refresh(name: string): void {
    const found = readDots(name, this.replicator.map.entries(name));
    const { map, key } = splitName(name);
    if (map === WITHDRAWN) this.refreshWithdrawn(name, key, found);
    const slot = this.slots.get(name);
    const before = slot?.visible;
    const best = this.bestOf(name, found, slot?.latest);
    const after =
      map === WITHDRAWN ? undefined : (this.held(name, before, best) ?? seen(map, key, before, best));
    this.keep(name, slot, found, after);
    this.repairOwn(name, found, best);
    if (after === before) return;
    this.index(map, key, after);
    this.observer.onEntry(before, after);
  }

  /** Returns the latest write that is unowned or whose owner is present. Own writes count while they are registered. */
  private bestOf(name: string, found: readonly Found[], latest: Visible | undefined): Found | undefined {
    const { clock, env, own } = this.context;
    let best: Found | undefined;
    for (const one of found) {
      if (one.stamp > clock.last) clock.observe(one.stamp, env.clock.wallMs());
      if (latest !== undefined && one.owner === latest.owner && one.stamp < latest.stamp && one.owner !== 0)
        continue;
      const isSeen =
        one.owner === own
          ? this.registrations.get(name)?.stamp === one.stamp
          : one.owner === 0 || this.landscape.has(one.owner);
      if (isSeen && (best === undefined || isLater(one, best))) best = one;
    }
    return best;
  }

  /**
   * Returns the previous entry if it must stay visible: it is missing, but its owner is present and has not withdrawn
   * it.
   */
  private held(name: string, before: Visible | undefined, best: Found | undefined): Visible | undefined {
    const isHeld =
      before !== undefined &&
      before.owner !== 0 &&
      (best === undefined || isLater(before, best)) &&
      this.mayHold(name, before);
    if (isHeld) return before;
    this.holds.delete(name);
    return undefined;
  }

  private mayHold(name: string, { owner, stamp }: Visible): boolean {
    if (owner === this.context.own) return this.registrations.get(name)?.stamp === stamp;
    if (!this.landscape.has(owner) || isWithdrawn(this.withdrawn.get(owner), stamp)) return false;
    const nowMs = this.context.env.clock.monotonicMs();
    const untilMs = this.holds.get(name);
    if (untilMs !== undefined) return nowMs < untilMs;
    this.holds.set(name, nowMs + TIMINGS.registryHoldMs);
    return true;
  }

  /**
   * Rewrites a missing registration unless a later write replaced it, and removes an own entry that is not registered.
   */
  private repairOwn(name: string, found: readonly Found[], best: Found | undefined): void {
    const { own } = this.context;
    const registration = this.registrations.get(name);
    const isThere = found.some(({ owner }) => owner === own);
    if (registration === undefined) {
      if (isThere) this.replicator.remove(name);
    } else if (!isThere) {
      const { stamp, encoded } = registration;
      const isTaken =
        best !== undefined && isLater(best, { stamp, writer: own, owner: own, bytes: NO_BYTES });
      if (isTaken) this.withdraw(name);
      else this.replicator.set(name, encoded);
    }
  }

  private refreshWithdrawn(name: string, key: string, found: readonly Found[]): void {
    const host = Number.parseInt(key, 36);
    if (host === this.context.own) return;
    const [list] = found;
    if (list === undefined) {
      if (!this.isHere(host)) this.withdrawn.delete(host);
      return;
    }
    const { stamp, bytes } = list;
    if (stamp <= (this.withdrawn.get(host)?.stamp ?? 0)) return;
    this.withdrawn.set(host, { ...decodeWithdrawn(bytes), stamp });
    for (const held of this.holds.keys())
      if (this.slots.get(held)?.visible?.owner === host && held !== name) this.refresh(held);
  }

  /** Updates a name's slot, and the index of the hosts that own entries under it. */
  private keep(
    name: string,
    slot: Slot | undefined,
    found: readonly Found[],
    visible: Visible | undefined,
  ): void {
    const owners = ownersOf(found, visible);
    for (const owner of slot?.owners ?? []) if (!owners.includes(owner)) this.disown(owner, name);
    for (const owner of owners) {
      const names = this.ownedNames.getOrInsertComputed(owner, () => new Set());
      names.add(name);
      if (!this.isHere(owner)) this.absentees.add(owner);
    }
    if (found.length === 0 && visible === undefined) this.slots.delete(name);
    else if (slot === undefined) this.slots.set(name, { visible, latest: visible, owners });
    else {
      slot.visible = visible;
      slot.latest = visible ?? slot.latest;
      slot.owners = owners;
    }
  }

  private disown(owner: HostId, name: string): void {
    const names = this.ownedNames.get(owner);
    if (names?.delete(name) && names.size === 0) this.ownedNames.delete(owner);
  }

  private index(map: string, key: string, visible: Visible | undefined): void {
    let entries = this.maps.get(map);
    if (visible === undefined) {
      entries?.delete(key);
      if (entries?.size === 0) this.maps.delete(map);
      return;
    }
    if (entries === undefined) this.maps.set(map, (entries = new Map()));
    entries.set(key, visible);
  }
}

const NOTHING: ReadonlyMap<string, Visible> = new Map();
const NO_NAMES: ReadonlySet<string> = new Set();
const NO_BYTES = new Uint8Array(0);

function seen(
  map: string,
  key: string,
  before: Visible | undefined,
  best: Found | undefined,
): Visible | undefined {
  if (best === undefined) return undefined;
  const isSame =
    before !== undefined &&
    before.stamp === best.stamp &&
    before.writer === best.writer &&
    before.owner === best.owner;
  return isSame ? before : { map, key, ...best };
}

function ownersOf(found: readonly Found[], visible: Visible | undefined): readonly HostId[] {
  const owners: HostId[] = [];
  for (const { owner } of found) if (owner !== 0 && !owners.includes(owner)) owners.push(owner);
  if (visible !== undefined && visible.owner !== 0 && !owners.includes(visible.owner))
    owners.push(visible.owner);
  return owners;
}
