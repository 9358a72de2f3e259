/**
 * The `overlay` component provides named groups of hosts, called agents. A host that carries an agent sees the members
 * that other hosts have registered under it, shares maps with them, and sends them messages. There is no central
 * registry and no leader.
 *
 * | file | abstraction |
 * | --- | --- |
 * | agent.ts | the public interface: `Agent`, `SharedMap`, and their events |
 * | hosted-agent.ts | `HostedAgent`: one agent on this host |
 * | registry.ts, registry-map.ts, entry.ts, withdrawals.ts, absentees.ts | the visibility and repair of entries |
 * | links.ts, out-link.ts, in-link.ts | reliable messages and their protocol |
 * | codec.ts | the conversion between `src/common/schema/overlay.fbs` and objects |
 * | limits.ts, context.ts | all bounds, and the state that one host's agents share |
 *
 * ## One replicated map per agent
 *
 * An agent's landscape is the set of hosts that carry it. It is part of the host records (`HostRecord.agents`), so the
 * underlay spreads it. Within the landscape, one replicated map holds the agent's members and all its shared maps under
 * names `map/key`, so any number of maps cost one periodic digest per neighbour. The neighbours are the mesh over the
 * landscape.
 *
 * ## Visibility
 *
 * Each write has a stamp from the hybrid logical clock. Of several writes under one name the latest is visible, and
 * host ids break ties. An owned entry, such as a member, is visible only while its writer is in the landscape. It
 * therefore disappears and returns in the same turn as the underlay's event, whatever the replicated map holds.
 *
 * - An owner that finds its entry missing writes it again with the old stamp, unless a later write has replaced it.
 * - An entry that goes missing while its owner is present stays visible for 10 s. This happens when a partition heals,
 *   because the other half had removed this half's entries. An owner lists its deliberate withdrawals in an entry of
 *   its own, and those disappear at once. So no member flickers while the halves rejoin.
 * - The entries of a host that has been absent for 15 s are removed by one host, chosen by rendezvous hashing. If they
 *   come back, some host still sees their owner, and the delay doubles.
 * - An entry comes back if another host overwrote and deleted it before its owner learned of either change.
 *
 * ## Invariants
 *
 * - Each change emits exactly one event. Replaying all events gives `hosts()`, `members()` and the maps.
 * - Hosts with the same replicated map and the same landscape see the same members and entries, once every owner has
 *   learned the state of its own entries.
 * - A reliable message is delivered at most once, after all earlier ones of its link, and at least once unless the link
 *   ends. A link ends when the host leaves the landscape, and `undelivered` counts the unacknowledged messages.
 * - No received data causes an exception, and it is kept only within the bounds of limits.ts.
 *
 * ## Differences from BifroMQ
 *
 * Its messages have no order, acknowledgement or retry, which the stateful services here rely on. It runs a separate
 * agent cluster for each CRDT, while here an agent's maps share one. There a removed registration is gone until its
 * owner notices, while here it stays visible. A host that leaves an agent says so in its record, and the others clean
 * up.
 */

import { assert } from '../../common/base/assert.js';
import type { Env } from '../../common/base/env.js';
import { HybridClock } from '../../common/base/hlc.js';
import type { Address, Claim, HostId, HostRecord, Message, Packet, Path } from '../underlay/message.js';
import type {
  HostEvent,
  HostView,
  Ready,
  Refusal,
  SeedState,
  Send,
  UnderlayCounters,
  UnderlayMachine,
} from '../underlay/underlay.js';
import type { Agent, AgentOutput } from './agent.js';
import { decodeLinkMessage } from './codec.js';
import type { Context } from './context.js';
import { CRDT_PREFIX, HostedAgent } from './hosted-agent.js';
import { AGENTS_MAX, isName } from './limits.js';
import { CHANNEL } from './links.js';

/** The output of one turn of the overlay: the underlay's output, plus the agents' events. */
export interface OverlayReady extends Ready {
  readonly agents: readonly AgentOutput[];
}

/**
 * The overlay wraps an underlay and is driven in its place. Any driver of an `UnderlayMachine`, such as the sockets or
 * the simulator, can drive it. It passes everything through, and consumes its own payloads, maps and host events on the
 * way.
 */
export interface OverlayMachine extends UnderlayMachine {
  /**
   * Joins an agent, or returns it if already joined. It throws unless the name is 1 to 64 characters of `a-z 0-9 . _
   * -`.
   */
  host(name: string): Agent;
  /** Leaves an agent. This host's members and owned entries disappear, and the agent emits no more events. */
  unhost(name: string): void;
  ready(): OverlayReady;
}

/** Settings of the overlay of one host. */
export interface OverlayOptions {
  /** The underlay to wrap. Nothing else may drive it from now on. */
  readonly underlay: UnderlayMachine;
  readonly env: Env;
  /** The clock is shared with the driver, so that new stamps exceed every received stamp. */
  readonly clock?: HybridClock;
  /**
   * Receives the agents' events within the turn that produces them, and may call agents. `ready().agents` is then
   * empty. It serves drivers that know only the underlay's interface.
   */
  readonly listener?: (output: AgentOutput) => void;
}

/** One turn processes at most this many rounds of a listener's reactions. The rest waits for the next turn. */
const ROUNDS_MAX = 16;

const NO_AGENTS: readonly string[] = [];

export class Overlay implements OverlayMachine {
  /** The number of malformed payloads received on the overlay's channel. */
  malformed = 0;
  private readonly underlay: UnderlayMachine;
  private readonly env: Env;
  private readonly listener: ((output: AgentOutput) => void) | undefined;
  private readonly context: Context;
  private readonly agents = new Map<string, HostedAgent>();
  /** The other hosts of the view. */
  private readonly hostRecords = new Map<HostId, HostRecord>();
  private foreignAgents: readonly string[] = [];
  private outputs: AgentOutput[] = [];
  private epoch = 0;
  private isRecordDirty = false;
  private hasSent = false;

  constructor({ underlay, env, clock, listener }: OverlayOptions) {
    this.underlay = underlay;
    this.env = env;
    this.listener = listener;
    this.context = {
      own: underlay.self.id,
      env,
      clock: clock ?? new HybridClock(),
      budget: { bytes: 0 },
      nextEpoch: () => ++this.epoch,
      send: (to, path, message) => {
        if (underlay.send(to, path, message)) this.hasSent = true;
      },
      emit: output => this.outputs.push(output),
    };
    for (const { record } of underlay.hosts())
      if (record.id !== underlay.self.id) this.hostRecords.set(record.id, record);
  }

  // -- Agents ------------------------------------------------------------------------------------------------

  host(name: string): Agent {
    assert(isName(name), `"${name}" is not a valid agent name: 1 to 64 of a-z 0-9 . _ -`);
    let agent = this.agents.get(name);
    if (agent === undefined) {
      assert(this.agents.size < AGENTS_MAX, `a process carries at most ${AGENTS_MAX} agents`);
      agent = new HostedAgent(name, this.context);
      this.agents.set(name, agent);
    }
    if (agent.isOpen) return agent;
    const carriers: HostId[] = [];
    for (const { id, agents } of this.hostRecords.values()) if (agents.includes(name)) carriers.push(id);
    agent.open(carriers);
    this.isRecordDirty = true;
    return agent;
  }

  unhost(name: string): void {
    const agent = this.agents.get(name);
    if (agent === undefined || !agent.isOpen) return;
    agent.close();
    this.isRecordDirty = true;
  }

  /** Sets further agent names to advertise, in addition to the agents that this overlay carries. */
  setAgents(agents: readonly string[]): void {
    assert(agents.length + this.agents.size <= AGENTS_MAX, `a host carries at most ${AGENTS_MAX} agents`);
    this.foreignAgents = agents;
    this.isRecordDirty = true;
  }

  /** Returns the size of every internal collection, summed over all agents, to check that none grows without bound. */
  entries(): Readonly<Record<string, number>> {
    const sums: Record<string, number> = { agents: this.agents.size, hostRecords: this.hostRecords.size };
    for (const agent of this.agents.values()) {
      for (const [list, count] of Object.entries(agent.entries())) sums[list] = (sums[list] ?? 0) + count;
    }
    return sums;
  }

  /** Reliable messages sent again, over all agents. */
  get retries(): number {
    let sum = 0;
    for (const agent of this.agents.values()) sum += agent.retries;
    return sum;
  }

  // -- The machine -------------------------------------------------------------------------------------------

  unreachable(to: Address, path: Path): void {
    this.underlay.unreachable(to, path);
    if (path === 'datagram') return;
    for (const { id, address } of this.hostRecords.values()) {
      if (address === to) for (const agent of this.agents.values()) agent.onBroken(id);
    }
  }

  tick(): void {
    this.underlay.tick();
    const nowMs = this.env.clock.monotonicMs();
    for (const agent of this.agents.values()) agent.tick(nowMs);
  }

  nextDeadlineMs(): number {
    let deadlineMs = this.underlay.nextDeadlineMs();
    for (const { nextMs } of this.agents.values()) if (nextMs < deadlineMs) deadlineMs = nextMs;
    return deadlineMs;
  }

  ready(): OverlayReady {
    const turn: Turn = { sends: [], events: [], payloads: [], crdt: [], agents: [] };
    for (let round = 0; round < ROUNDS_MAX; round++) {
      this.hasSent = false;
      this.takeIn(this.underlay.ready(), turn);
      if (this.isRecordDirty) this.publishRecord();
      for (const agent of this.agents.values()) agent.settle();
      const outputs = this.outputs;
      if (outputs.length > 0) this.outputs = [];
      if (this.listener === undefined) append(turn.agents, outputs);
      else for (const output of outputs) this.listener(output);
      if (!this.hasSent && this.outputs.length === 0) break;
    }
    return turn;
  }

  private publishRecord(): void {
    this.isRecordDirty = false;
    const open = [...this.agents.values()].filter(({ isOpen }) => isOpen).map(({ name }) => name);
    this.underlay.setAgents([...new Set([...open, ...this.foreignAgents])]);
    this.hasSent = true;
  }

  private takeIn({ sends, events, payloads, crdt }: Ready, turn: Turn): void {
    append(turn.sends, sends);
    append(turn.events, events);
    for (const event of events) this.onEvent(event);
    for (const payload of payloads) {
      if (payload.channel === CHANNEL) this.onLinkMessage(payload.from, payload.bytes);
      else turn.payloads.push(payload);
    }
    const nowMs = this.env.clock.monotonicMs();
    for (const entry of crdt) {
      if (!entry.map.startsWith(CRDT_PREFIX)) turn.crdt.push(entry);
      else this.agents.get(entry.map.slice(CRDT_PREFIX.length))?.onCrdt(entry.from, entry.message, nowMs);
    }
  }

  private onEvent(event: HostEvent): void {
    if (event.kind === 'self-evicted') {
      for (const agent of this.agents.values()) agent.endLinks();
      return;
    }
    const { id, agents } = event.host;
    const names = event.kind === 'gone' ? NO_AGENTS : agents;
    if (event.kind === 'gone') this.hostRecords.delete(id);
    else if (this.hostRecords.get(id) === event.host) return;
    else this.hostRecords.set(id, event.host);
    for (const agent of this.agents.values()) agent.onHost(id, names.includes(agent.name));
  }

  private onLinkMessage(from: HostId, bytes: Uint8Array): void {
    const message = decodeLinkMessage(bytes);
    if (message === undefined) {
      this.malformed++;
      return;
    }
    const agent = this.agents.get(message.agent);
    if (message.kind === 'ack') agent?.onAck(from, message);
    else if (message.target === this.context.own) agent?.onData(from, message);
  }

  // -- Passed through to the underlay ------------------------------------------------------------------------

  get self(): HostRecord {
    return this.underlay.self;
  }

  get counters(): UnderlayCounters {
    return this.underlay.counters;
  }

  receive(packet: Packet, from: Address, path: Path): void {
    this.underlay.receive(packet, from, path);
  }

  receiveSealed(from: Address, reason: 'key' | 'replay' | 'malformed'): void {
    this.underlay.receiveSealed(from, reason);
  }

  setSeeds(seeds: readonly Address[]): void {
    this.underlay.setSeeds(seeds);
  }

  send(to: HostId, path: Path, message: Extract<Message, { kind: 'payload' | 'crdt' }>): boolean {
    return this.underlay.send(to, path, message);
  }

  evict(id: HostId): boolean {
    return this.underlay.evict(id);
  }

  leave(): void {
    this.underlay.leave();
  }

  left(): boolean {
    return this.underlay.left();
  }

  hosts(): readonly HostView[] {
    return this.underlay.hosts();
  }

  healthScore(): number {
    return this.underlay.healthScore();
  }

  seedStates(): readonly SeedState[] {
    return this.underlay.seedStates();
  }

  refusals(): readonly Refusal[] {
    return this.underlay.refusals();
  }

  silentSeeds(): readonly Address[] {
    return this.underlay.silentSeeds();
  }

  claim(messages: readonly Message[]): Claim | undefined {
    return this.underlay.claim(messages);
  }

  isForeign(packet: Packet): boolean {
    return this.underlay.isForeign(packet);
  }

  lostHosts(): readonly { readonly record: HostRecord; readonly sinceMs: number }[] {
    return this.underlay.lostHosts();
  }
}

/** The output that `ready` accumulates over its rounds. */
interface Turn {
  readonly sends: Send[];
  readonly events: HostEvent[];
  readonly payloads: Ready['payloads'][number][];
  readonly crdt: Ready['crdt'][number][];
  readonly agents: AgentOutput[];
}

function append<T>(all: T[], more: readonly T[]): void {
  for (const one of more) all.push(one);
}
