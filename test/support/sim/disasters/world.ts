import { keyOf, keysRow } from '../../../../src/admin/ops/storage/ranges.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { contains } from '../../../../src/storage/kv/kv.js';
import { ROLE } from '../../../../src/storage/kv/replicated/descriptor.js';
import { TENANT } from '../sessions/front.js';
import type { StoreNode } from '../sessions/node.js';
import { RULES, SessionWorld } from '../sessions/world.js';
import { fail } from '../underlay/checkers.js';
import { Device } from './device.js';

const STORES = 5;
const TENANTS = [TENANT, 'other'];
const IDS = ['b', 'e', 'h', 'n', 'r', 'w'];
const STEP_MS = 500;

/** The nodes of the suite `sessions`, with clients that expect only what holds after a loss of data. */
export class DisasterWorld extends SessionWorld {
  readonly devices = this.devicesNamed('');
  /** The clients that connect only at the start and at the end. */
  readonly sleepers = this.devicesNamed('-asleep');
  /** The sleepers whose ranges have kept a majority in all disasters, so that their sessions must still exist. */
  readonly safe = new Set(this.sleepers);

  constructor(seed: number) {
    super(seed, {
      stores: STORES,
      clients: 0,
      rules: { ...RULES, learners: 0 },
      reshapeMs: 0,
      tuning: {},
      waitMsMax: Number.POSITIVE_INFINITY,
      hasAmbushes: false,
      isSpread: true,
      keepsClients: false,
      hasGroups: false,
    });
  }

  devicesNamed(suffix: string): Device[] {
    return TENANTS.flatMap(tenant => IDS.map(id => new Device(this, tenant, id + suffix)));
  }

  get running(): StoreNode[] {
    return this.stores.filter(({ node }) => node.isUp);
  }

  /** Terms repeat when all nodes are put back to older copies. */
  override leads(): void {}

  /** Splits the range of a client, or the retained messages at the client's topic. */
  split(): void {
    const { tenant, id } = this.random.pick(this.devices);
    const isOfSessions = this.random.chance(0.85);
    const key = isOfSessions
      ? keyOf(SERVICE.SESSIONS, `${tenant}/${id}`)
      : keyOf(SERVICE.RETAINED, `${tenant}/to/${id}`);
    const found = this.#leaderAt(key);
    found?.store.ranges.raft.split(found.range.id, found.range.epoch, 1 + this.random.u32(), 1, key);
  }

  /** Gives the range of a client three voters among the running nodes. */
  move(): void {
    const found = this.#leaderAt(keyOf(SERVICE.SESSIONS, this.random.pick(this.devices).name));
    if (found === undefined || this.running.length < RULES.voters) return;
    const members = this.random
      .sample(this.running, RULES.voters)
      .map(({ ranges }) => ({ store: ranges.raft.id, role: ROLE.VOTER }));
    found.store.ranges.raft.configure(found.range.id, 1 + this.random.u32(), 1, members);
  }

  /** Records that the data of some stores is about to be lost. */
  endanger(victims: readonly StoreNode[]): void {
    const kept = this.stores.filter(store => !victims.includes(store)).map(({ ranges }) => ranges.raft.id);
    for (const sleeper of this.safe) {
      const range = this.#leaderAt(keyOf(SERVICE.SESSIONS, sleeper.name))?.range;
      const voters = range?.members.filter(({ role }) => role === ROLE.VOTER) ?? [];
      const left = voters.filter(({ store }) => kept.includes(store));
      if (range?.changing || 2 * left.length <= voters.length) this.safe.delete(sleeper);
    }
  }

  /** Fails the run, with the state of all replicas at the end of its trace. */
  giveUp(why: string): never {
    for (const { node, replicas } of this.running)
      for (const { rangeId, id, descriptor, raft, isLeader, appliedIndex } of replicas) {
        const keys = descriptor && keysRow(descriptor.boundary);
        const members = descriptor?.members.map(
          ({ replica, store }) => `${replica}@${this.nodeOf(store)?.label}`,
        );
        const state = {
          keys: keys && `${keys.service} ${keys.from}..${keys.to}`,
          epoch: descriptor?.epoch,
          members,
          ...raft.configuration,
        };
        const log = {
          term: raft.term,
          last: raft.lastIndex,
          appliedIndex,
          isLeader,
          isRestored: raft.isRestored,
        };
        this.note(
          node.label,
          `has ${rangeId.toString(36)}/${id}: ${JSON.stringify({ ...state, ...log }).replaceAll('"', '')}`,
        );
      }
    fail(why);
  }

  #leaderAt(key: Uint8Array) {
    for (const store of this.running)
      for (const { isLeader, descriptor } of store.replicas)
        if (isLeader && contains(descriptor!.boundary, key)) return { store, range: descriptor! };
    return undefined;
  }

  /** Advances time until `holds` is true, and returns false if that does not happen within `withinMs`. */
  reaches(holds: () => boolean, withinMs: number): boolean {
    return this.time.runUntil(holds, withinMs, STEP_MS) !== undefined;
  }
}
