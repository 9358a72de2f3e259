import { TIMINGS } from '../../../../src/common/base/timings.js';
import type { Owner } from '../../../../src/common/contract/owner.js';
import { World } from '../world.js';
import { IdsHost, type SimConnection } from './host.js';
import { IdsNetwork } from './network.js';

/** A claim may take this much longer than its wait for other nodes, for the next tick and for local kicks. */
const WITHIN_MS = 250;
/** Time in which everything has to come to rest. */
const REST_MS = 20_000;

class CheckFailure extends Error {
  override readonly name = 'CheckFailure';
}

export function check(holds: boolean, what: string): void {
  if (!holds) throw new CheckFailure(what);
}

export interface IdsSettings {
  readonly seed: number;
  readonly hosts: number;
  /** The number of hosts that keep no wills, like nodes without the mqtt module. */
  readonly withoutWills?: number | undefined;
}

/** Nodes, the views that they have of each other, and clients that fight over their ids. */
export class IdsWorld {
  readonly time: World;
  readonly network: IdsNetwork;
  readonly hosts: IdsHost[] = [];
  readonly clientIds: readonly string[];
  /** Clients that were thrown out come back with this chance, anywhere. */
  fight = 0;
  /** True while no fault is injected, so that two connections of one client id must never overlap. */
  isCalm = false;
  claims = 0;
  takeovers = 0;
  backupWills = 0;
  slowestMs = 0;
  private lastHost = 0;
  private readonly views = new Map<number, Set<number>>();
  /** All connections, by the text of their will. */
  private readonly byWill = new Map<string, SimConnection>();
  /** How often each will was published. */
  readonly wills = new Map<string, number>();
  /** The last granted connection of each client id. */
  private readonly last = new Map<string, SimConnection>();

  constructor({ seed, hosts, withoutWills = 0 }: IdsSettings, ids: number, follow?: (line: string) => void) {
    this.time = new World(seed);
    this.time.trace.follow = follow;
    this.network = new IdsNetwork(this.time);
    this.clientIds = Array.from({ length: ids }, (_, at) => `device-${at}`);
    for (let at = 0; at < hosts; at++) this.add(at < withoutWills);
    for (const host of this.hosts) this.views.set(host.id, new Set(this.hosts.map(({ id }) => id)));
    for (const host of this.hosts) this.updateView(host);
    this.time.run(500);
  }

  note(host: IdsHost, what: string): void {
    this.time.trace.note('event', String(host.id), what);
  }

  get living(): readonly IdsHost[] {
    return this.hosts.filter(({ isDead }) => !isDead);
  }

  // -- nodes -------------------------------------------------------------------------------------------------

  private add(keepsNoWills = false): IdsHost {
    const host = new IdsHost(++this.lastHost * 1_000_003, keepsNoWills, this.time, this.network, {
      onOpen: connection => this.onOpen(connection),
      onThrownOut: connection => this.onThrownOut(connection),
      onWill: (will, by) => this.onWill(this.byWill.get(will)!, by),
    });
    this.hosts.push(host);
    this.views.set(host.id, new Set([host.id]));
    return host;
  }

  private updateView(host: IdsHost): void {
    const others = this.hosts.filter(({ id }) => id !== host.id && this.views.get(host.id)!.has(id));
    host.hosts(
      others.map(({ id, keepsNoWills }) => ({
        id,
        takesWills: !keepsNoWills,
        answersChecks: true,
      })),
    );
  }

  /** Adds `other` to the view of `host`, or removes it. */
  see(host: IdsHost, other: IdsHost, isSeen: boolean): void {
    const view = this.views.get(host.id)!;
    if (host.isDead || view.has(other.id) === isSeen || (isSeen && other.isDead)) return;
    if (isSeen) view.add(other.id);
    else view.delete(other.id);
    this.note(host, `${isSeen ? 'sees' : 'loses'} ${other.id}`);
    this.updateView(host);
    if (!isSeen) host.gone(other.id, true);
  }

  /** Changes the views of two hosts of each other, each after its own random delay. */
  seeLater(one: IdsHost, other: IdsHost, isSeen: boolean, withinMs: number): void {
    const { random } = this.time;
    this.time.after(random.between(0, withinMs), () => this.see(one, other, isSeen));
    this.time.after(random.between(0, withinMs), () => this.see(other, one, isSeen));
  }

  join(): IdsHost {
    const host = this.add();
    this.note(host, 'joins');
    for (const other of this.living) if (other !== host) this.seeLater(host, other, true, 1_500);
    return host;
  }

  kill(host: IdsHost): void {
    this.note(host, 'dies');
    host.isDead = true;
    this.network.remove(host.id);
    for (const other of this.living)
      this.time.after(this.time.random.between(1_000, 4_000), () => this.see(other, host, false));
  }

  // -- clients -----------------------------------------------------------------------------------------------

  connect(clientId: string, host: IdsHost, owner?: Owner): SimConnection {
    this.claims++;
    this.note(host, `${clientId} connects`);
    const connection = host.connect(clientId, `${clientId}, ${this.claims}`, owner);
    this.byWill.set(connection.will, connection);
    return connection;
  }

  private onWill(connection: SimConnection, by: IdsHost): void {
    const { clientId, will, host } = connection;
    this.note(by, `publishes the will of ${clientId} at ${host.id}`);
    if (by !== host) this.backupWills++;
    this.wills.set(will, (this.wills.get(will) ?? 0) + 1);
    const last = this.last.get(clientId);
    if (!this.isCalm) return;
    check(host.isDead || by === host, `none of the living: ${clientId} is connected to ${host.id}`);
    check(
      last === connection || by === host,
      `none who came back: ${clientId} was at ${last?.host.id} since`,
    );
  }

  connectionsOf(clientId: string): SimConnection[] {
    return this.living.flatMap(({ connections }) =>
      [...connections.values()].filter(one => one.clientId === clientId && one.phase !== 'gone'),
    );
  }

  private onOpen(connection: SimConnection): void {
    const { clientId, host, claimedMs, frozenMs } = connection;
    this.last.set(clientId, connection);
    this.note(host, `${clientId} is let in`);
    const waitedMs = this.time.nowMs - claimedMs - (host.frozenMs - frozenMs);
    this.slowestMs = Math.max(this.slowestMs, waitedMs);
    check(
      waitedMs <= TIMINGS.claimWaitMs + WITHIN_MS,
      `the limit: ${clientId} waited ${waitedMs.toFixed(0)} ms at ${host.id}`,
    );
    if (!this.isCalm) return;
    const others = this.connectionsOf(clientId).filter(one => one !== connection && one.phase !== 'claiming');
    check(
      others.length === 0,
      `one at a time: ${clientId} is let in at ${host.id} and still at ${others[0]?.host.id}`,
    );
  }

  private onThrownOut({ clientId, host }: SimConnection): void {
    this.takeovers++;
    this.note(host, `${clientId} is thrown out`);
    const { random } = this.time;
    if (!random.chance(this.fight)) return;
    this.time.after(random.between(1, 400), () => {
      const { living } = this;
      if (living.length > 0) this.connect(clientId, random.pick(living));
    });
  }

  // -- rest --------------------------------------------------------------------------------------------------

  /** Restores all views, lets the cluster settle without new clients, and checks the invariants. */
  mustRest(): void {
    this.fight = 0;
    for (const host of this.living) for (const other of this.living) this.see(host, other, true);
    for (const host of this.living)
      for (const dead of this.hosts) if (dead.isDead) this.see(host, dead, false);
    this.time.run(REST_MS);
    for (const clientId of this.clientIds) {
      const there = this.connectionsOf(clientId);
      const where = there.map(({ host, phase }) => `${phase} at ${host.id}`).join(', ');
      check(there.length <= 1, `one connection: ${clientId} has ${there.length}: ${where}`);
      check(there[0]?.phase !== 'claiming', `everybody is answered: ${clientId} is ${where}`);
      const isPublished = there[0] !== undefined && this.wills.has(there[0].will);
      check(!isPublished, `none of the living: the will of ${clientId} is out, and it is ${where}`);
    }
    this.mustNotLeak();
  }

  private mustNotLeak(): void {
    const counts: Record<string, number> = {};
    for (const { dict } of this.living)
      for (const [name, count] of Object.entries(dict.counts())) counts[name] = (counts[name] ?? 0) + count;
    const { entries, registrations, wills, willCopies, ...underWay } = counts;
    const pending = Object.entries(underWay).filter(([, count]) => count > 0);
    check(
      pending.length === 0,
      `nothing leaks: at rest there are ${pending.map(([name, n]) => `${n} ${name}`).join(', ')}`,
    );
    const ids = new Set<string>();
    let places = 0;
    for (const { connections } of this.living) {
      const here = new Set([...connections.values()].map(({ clientId }) => clientId));
      places += here.size;
      for (const clientId of here) ids.add(clientId);
    }
    check(entries === places, `nothing leaks: ${entries} entries for ${places} connections`);
    const left = this.living
      .flatMap(({ connections }) => [...connections.values()])
      .filter(({ will }) => will);
    check(wills === left.length, `nothing leaks: ${wills} wills of ${left.length} connections`);
    // After a partition the older of two connections may survive although the younger one has deleted its will's copy.
    if (this.isCalm && this.living.filter(({ keepsNoWills }) => !keepsNoWills).length > 1)
      check(
        willCopies === wills,
        `nothing leaks: ${willCopies} wills are with others, and there are ${wills}`,
      );
    if (this.living.length > 1)
      check(
        registrations === ids.size,
        `nothing leaks: ${registrations} ids are registered, ${ids.size} are used`,
      );
  }
}
