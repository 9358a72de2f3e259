import type { Address, HostId } from '../../../../src/cluster/underlay/message.js';
import { DEFAULT_TIMING } from '../../../../src/cluster/underlay/timing.js';
import type { HostEvent, UnderlayTiming } from '../../../../src/cluster/underlay/underlay.js';
import { Network } from '../network.js';
import { NodeClock, type SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { World } from '../world.js';
import { CheckFailure, fail, idHash } from './checkers.js';
import { type HostSink, SimHost, type Upper } from './host.js';
import type { SimStore } from './store.js';
import { underlayFormat } from './trace.js';

export interface ClusterSettings {
  readonly hosts: number;
  readonly seed: number;
  /**
   * Sends each packet through the real codec, which is slower. It is the default for up to `ENCODED_HOSTS_MAX` hosts.
   */
  readonly isEncoded?: boolean;
  readonly timing?: Partial<UnderlayTiming>;
  /** Records every packet in the trace. It is the default for up to `ENCODED_HOSTS_MAX` hosts. */
  readonly isTraced?: boolean;
  /** Repeats measurements often enough for a published figure. The default is a few repetitions. */
  readonly isThorough?: boolean;
  /** The layer that runs on top of each host's underlay. */
  readonly upper?: Upper;
}

const ENCODED_HOSTS_MAX = 20;
const MAX_FALSE_EVICTIONS_KEPT = 1_000;
/**
 * A host counts as responsive or reachable only this long after a pause or a cut, because suspicions may still be
 * spreading.
 */
const RECOVERY_MS = 30_000;

/** An address, its node, and the host that currently runs there. */
export interface Seat {
  readonly node: SimNode;
  name: string;
  host: SimHost | undefined;
  /** The number of the seat's partition. Convergence requires that the hosts of one partition see each other. */
  part: number;
  seeds: readonly Address[];
  environment: string;
  /** The seat's disk. Without one, its hosts claim no data. */
  store: SimStore | undefined;
  /** The addresses that the next host finds on the disk. */
  remembered?: readonly Address[];
  /** Names the data that the host is expected to follow. Hosts of different sides must not see each other. */
  side: string;
  /** True if the host has left or was evicted by an operator, so that no view should contain it. */
  isOut: boolean;
  skewMs: number;
  driftPpm: number;
}

export interface FalseEviction {
  readonly atMs: number;
  readonly observer: string;
  readonly subject: string;
}

function groupOf({ part, environment, side }: Seat): string {
  return `${part} ${environment} ${side}`;
}

/** A simulated cluster of underlay hosts, with the actions of an operator and the continuous checks. */
export class Cluster implements HostSink {
  readonly world: World;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly seats: Seat[] = [];
  /** Evictions of hosts that were alive, reachable and responsive. */
  readonly falseEvictions: FalseEviction[] = [];
  falseEvictionCount = 0;
  /** The number of events of each kind on all hosts. */
  readonly tally: Record<HostEvent['kind'], number> = {
    joined: 0,
    updated: 0,
    suspected: 0,
    trusted: 0,
    gone: 0,
    'self-evicted': 0,
  };
  /** If set, receives every event of every host. */
  watch: ((host: SimHost, event: HostEvent) => void) | undefined;
  readonly #settings: ClusterSettings;
  readonly #byId = new Map<HostId, SimHost>();
  readonly #names = new Map<HostId, string>();
  readonly #isSmall: boolean;
  #healedMs = Number.NEGATIVE_INFINITY;
  /** True while links are cut in ways that partitions do not describe, so that false evictions cannot be identified. */
  isMurky = false;
  /** The number of hosts that were ever started. */
  hostsStarted = 0;

  constructor(settings: ClusterSettings) {
    this.#settings = settings;
    this.#isSmall = settings.hosts <= ENCODED_HOSTS_MAX;
    this.world = new World(settings.seed);
    this.world.trace.format = underlayFormat(id => this.#names.get(id) ?? String(id));
    this.network = new Network(this.world);
    this.network.isTraced = settings.isTraced ?? this.#isSmall;
    this.random = this.world.random.fork('scenario');
    for (let at = 0; at < settings.hosts; at += 1) this.addSeat();
  }

  get hostCount(): number {
    return this.#settings.hosts;
  }

  get isThorough(): boolean {
    return this.#settings.isThorough ?? false;
  }

  addSeat(name?: string): Seat {
    const at = this.seats.length;
    const address = `10.${at >> 16}.${(at >> 8) & 255}.${at & 255}:4800`;
    const label = `h${at}`;
    const seat: Seat = {
      node: this.network.addNode(label, address),
      name: name ?? label,
      host: undefined,
      part: 0,
      seeds: this.seats.length === 0 ? [] : [this.seats[0]!.node.address],
      environment: 'simulated',
      store: undefined,
      side: '',
      isOut: false,
      skewMs: 0,
      driftPpm: 0,
    };
    this.seats.push(seat);
    return seat;
  }

  // -- Actions ----------------------------------------------------------------------------------------------

  start(seat: Seat): SimHost {
    if (seat.host !== undefined) this.kill(seat);
    const { node } = seat;
    node.clock = new NodeClock(this.world, this.random.between(1_000, 1e7), seat.skewMs, seat.driftPpm);
    const id = this.random.u32() * 2 ** 20 + this.random.below(2 ** 20) + 1;
    const options = {
      id,
      name: seat.name,
      address: node.address,
      version: '0.1.0',
      environment: seat.environment,
      timing: { ...DEFAULT_TIMING, ...this.#settings.timing },
      data: seat.store,
      remembered: seat.remembered,
    };
    const isEncoded = this.#settings.isEncoded ?? this.#isSmall;
    const { upper } = this.#settings;
    const host = new SimHost(this.network, node, options, this, {
      isStrict: this.#isSmall,
      isEncoded,
      upper,
    });
    this.hostsStarted += 1;
    this.#byId.set(id, host);
    this.#names.set(id, node.incarnation === 0 ? node.label : `${node.label}.${node.incarnation + 1}`);
    this.world.trace.note('event', node.label, `starts as ${this.#names.get(id)}, id ${id}`);
    seat.host = host;
    seat.isOut = false;
    node.start(host);
    host.machine.setSeeds(seat.seeds);
    this.drive(seat);
    upper?.started(host);
    return host;
  }

  startAll(): void {
    for (const seat of this.seats) this.start(seat);
  }

  /** Simulates `kill -9`: the machine keeps running and refuses connections. */
  kill(seat: Seat): void {
    if (seat.host === undefined) return;
    this.world.trace.note('event', seat.node.label, 'is killed');
    seat.node.kill();
    seat.host = undefined;
  }

  /** Simulates a power failure: nothing answers at the address until the returned function is called. */
  vanish(seat: Seat): () => void {
    const self = new Set([seat.node.index]);
    const plugs = [
      this.network.addRule({ from: self, to: 'all', isCut: true }, `${seat.node.label} sends nothing`),
      this.network.addRule({ from: 'all', to: self, isCut: true }, `${seat.node.label} hears nothing`),
    ];
    this.kill(seat);
    return () => {
      for (const plug of plugs) plug();
    };
  }

  pause(seat: Seat): void {
    this.world.trace.note('event', seat.node.label, 'is paused');
    seat.node.pause();
  }

  resume(seat: Seat): void {
    if (!seat.node.isPaused) return;
    this.world.trace.note('event', seat.node.label, 'goes on');
    if (seat.host !== undefined) seat.host.resumedMs = this.world.nowMs;
    seat.node.resume();
  }

  /**
   * Removes all seeds in half of the runs, so that partitions must find each other through the hosts that they
   * remember.
   */
  forgetSeedsAtTimes(): void {
    if (this.random.chance(0.5)) return;
    for (const seat of this.seats) {
      seat.host?.machine.setSeeds([]);
      this.drive(seat);
    }
    this.world.trace.note('event', 'scenario', 'nobody has seeds any more');
  }

  leave(seat: Seat): void {
    this.world.trace.note('event', seat.node.label, 'leaves');
    seat.isOut = true;
    seat.host?.machine.leave();
    this.drive(seat);
  }

  /** Evicts a host as an operator would. Returns false if the operator's node does not know the host. */
  evict(by: Seat, victim: Seat): boolean {
    this.world.trace.note('event', by.node.label, `its operator evicts ${victim.node.label}`);
    const isKnown = by.host!.machine.evict(victim.host!.options.id);
    if (isKnown) victim.isOut = true;
    this.drive(by);
    return isKnown;
  }

  setAgents(seat: Seat, agents: readonly string[]): void {
    seat.host?.machine.setAgents(agents);
    this.drive(seat);
  }

  /** Partitions the network and expects each part to converge. Seats that are in no part form a part of their own. */
  partition(parts: readonly (readonly Seat[])[]): void {
    for (const seat of this.seats) seat.part = 0;
    parts.forEach((part, at) => {
      for (const seat of part) seat.part = at + 1;
    });
    this.network.partition(parts.map(part => part.map(({ node }) => node)));
  }

  heal(): void {
    for (const seat of this.seats) seat.part = 0;
    this.#healedMs = this.world.nowMs;
    this.network.heal();
  }

  /** Carries out the output of a host's state machine after a call from outside. */
  drive(seat: Seat): void {
    seat.host?.obey();
    seat.node.settle();
  }

  // -- Checks -----------------------------------------------------------------------------------------------

  /** True if the host is running, not paused, and expected in the views of its partition. */
  isExpected(seat: Seat): boolean {
    return seat.host !== undefined && seat.node.isResponsive && !seat.isOut;
  }

  /** Every expected host sees exactly the expected hosts of its part, environment and side, and suspects none. */
  isConverged(): boolean {
    const expected = new Map<string, { digest: number; size: number }>();
    for (const seat of this.seats) {
      if (!this.isExpected(seat)) continue;
      const group = expected.get(groupOf(seat)) ?? { digest: 0, size: 0 };
      group.digest ^= idHash(seat.host!.options.id);
      group.size += 1;
      expected.set(groupOf(seat), group);
    }
    return this.seats.every(seat => {
      if (!this.isExpected(seat)) return true;
      const { replay } = seat.host!;
      const { digest, size } = expected.get(groupOf(seat))!;
      return replay.digest === digest && replay.size === size && replay.suspects === 0;
    });
  }

  /** Waits for convergence and returns the time taken. On a time-out, it fails with the views that are wrong. */
  mustConverge(withinMs: number, what: string, stepMs = 100): number {
    const tookMs = this.world.runUntil(() => this.isConverged(), withinMs, stepMs);
    if (tookMs === undefined)
      fail(`${what}: not converged within ${withinMs / 1000} s: ${this.#differences()}`);
    this.world.trace.note('event', 'checker', `${what}: converged after ${(tookMs / 1000).toFixed(1)} s`);
    return tookMs;
  }

  /**
   * Waits until the views have converged and no host map has a record of a host that is gone. Until then, a host that
   * has just started can learn such a record from a map that lags, and add the host to its view for a moment.
   */
  mustDropStaleRecords(withinMs: number, what: string): void {
    const lagging = () =>
      this.seats.filter(seat => this.isExpected(seat) && seat.host!.machine.entries().mapStaleRecords! > 0);
    if (this.world.runUntil(() => this.isConverged() && lagging().length === 0, withinMs, 100) !== undefined)
      return;
    const labels = lagging().map(({ node }) => node.label);
    fail(`${what}: the maps of [${labels.join(' ')}] have records of gone hosts: ${this.#differences()}`);
  }

  /** Checks that no view changes for `forMs`, and that no host is suspected. */
  mustStayConverged(forMs: number, what: string): void {
    const before = this.tally.joined + this.tally.gone;
    this.world.run(forMs);
    const changes = this.tally.joined + this.tally.gone - before;
    if (changes > 0 || !this.isConverged()) {
      fail(`${what}: ${changes} hosts came or went in ${forMs / 1000} s: ${this.#differences()}`);
    }
  }

  mustHaveNoFalseEvictions(what: string): void {
    if (this.falseEvictionCount === 0) return;
    const { atMs, observer, subject } = this.falseEvictions[0]!;
    fail(
      `${what}: ${this.falseEvictionCount} false evictions; the first at ${(atMs / 1000).toFixed(3)} s: ${observer} evicted ${subject}`,
    );
  }

  /** Checks that the view of every host matches its events. */
  compareAll(): void {
    for (const { host } of this.seats) host?.replay.compare(host.machine.hosts());
  }

  /** Returns the mean bytes per second and host over the next `forMs`, including headers. */
  measureBytesPerSecond(forMs: number): number {
    const sum = () => this.seats.reduce((total, { node }) => total + node.bytesSent, 0);
    const before = sum();
    this.world.run(forMs);
    const up = this.seats.filter(({ host }) => host !== undefined).length;
    return ((sum() - before) / up / forMs) * 1000;
  }

  // -- HostSink ---------------------------------------------------------------------------------------------

  event(host: SimHost, event: HostEvent): void {
    this.tally[event.kind] += 1;
    if (event.kind === 'gone' && event.reason === 'failed') this.#judge(host, event.host.id);
    if (event.kind === 'joined') {
      const data = this.#byId.get(event.host.id)?.options.data;
      if (data !== undefined) this.#seatOf(host).store?.onJoined(event.host.id, data);
    }
    this.watch?.(host, event);
  }

  fault(host: SimHost, words: string): void {
    throw new CheckFailure(`${host.node.label}: ${words}`);
  }

  hostOf(id: HostId): SimHost | undefined {
    return this.#byId.get(id);
  }

  #seatOf(host: SimHost): Seat {
    return this.seats[host.node.index]!;
  }

  /** Records an eviction as false if the evicted host is running, was reachable, and has not been paused lately. */
  #judge(observer: SimHost, subjectId: HostId): void {
    const subject = this.#byId.get(subjectId);
    if (this.isMurky || subject === undefined) return;
    const seat = this.#seatOf(subject);
    const isThere = seat.host === subject && this.isExpected(seat);
    const isReachable = seat.part === this.#seatOf(observer).part;
    const calmSinceMs = Math.max(subject.resumedMs, this.#healedMs);
    if (!isThere || !isReachable || this.world.nowMs - calmSinceMs < RECOVERY_MS) return;
    this.falseEvictionCount += 1;
    if (this.falseEvictions.length < MAX_FALSE_EVICTIONS_KEPT) {
      this.falseEvictions.push({
        atMs: this.world.nowMs,
        observer: observer.node.label,
        subject: subject.node.label,
      });
    }
  }

  /** Describes the first few hosts whose view is wrong. */
  #differences(): string {
    const lines: string[] = [];
    for (const seat of this.seats) {
      if (!this.isExpected(seat)) continue;
      const { replay } = seat.host!;
      const isPeer = (other: Seat) => this.isExpected(other) && groupOf(other) === groupOf(seat);
      const missing = this.seats.filter(other => isPeer(other) && !replay.has(other.host!.options.id));
      const known = seat.host!.machine.hosts().map(({ record }) => this.#byId.get(record.id));
      const surplus = known.filter(host => host !== undefined && !isPeer(this.#seatOf(host)));
      const ghosts = known.filter(host => host !== undefined && this.#seatOf(host).host !== host);
      const wrong = new Set([...surplus, ...ghosts]);
      if (missing.length + wrong.size + replay.suspects === 0) continue;
      const list = (names: readonly string[]) =>
        names.length > 5 ? `${names.slice(0, 5).join(' ')} and ${names.length - 5} more` : names.join(' ');
      const parts = [`${seat.node.label} sees ${replay.size}`];
      if (missing.length > 0) parts.push(`misses ${list(missing.map(({ node }) => node.label))}`);
      if (wrong.size > 0)
        parts.push(`still has ${list([...wrong].map(host => this.#names.get(host!.options.id)!))}`);
      if (replay.suspects > 0) parts.push(`suspects ${replay.suspects}`);
      lines.push(parts.join(', '));
    }
    return lines.length > 4
      ? `${lines.slice(0, 4).join('; ')}; and ${lines.length - 4} more hosts`
      : lines.join('; ');
  }
}
