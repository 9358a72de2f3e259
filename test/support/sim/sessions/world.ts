import type { SessionRecord } from '../../../../src/storage/inbox/state/session-record.js';
import { DEFAULT_RULES, type Rules } from '../../../../src/storage/kv/balance/rules.js';
import { recordSpan, SERVICE, TENANT_SERVICES } from '../../../../src/storage/kv/keys.js';
import { isEmpty } from '../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../src/storage/kv/replicated/records.js';
import { stateSpans } from '../../../../src/storage/kv/replicated/spans.js';
import type { StoreTuning } from '../../../../src/storage/store/store.js';
import { LAN, type LinkSettings, Network } from '../network.js';
import { NodeClock, type SimNode } from '../node.js';
import type { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { World } from '../world.js';
import { ambushDue, ambushReturn, ambushWill } from './ambushes.js';
import { Client } from './client.js';
import { TENANT } from './front.js';
import type { Publish } from './link.js';
import { StoreNode } from './node.js';
import { leftoverNote, SharedGroup } from './routing.js';
import { Truth } from './truth.js';

export interface SessionSettings {
  readonly stores: number;
  readonly clients: number;
  readonly rules: Rules;
  /** The mean time between two splits or merges, or 0 for none. */
  readonly reshapeMs: number;
  readonly tuning: StoreTuning;
  /** How long a client may have to wait for an answer. */
  readonly waitMsMax: number;
  readonly hasAmbushes: boolean;
  /** True if ranges of sessions have no learners, and move. */
  readonly isSpread: boolean;
  /** True if no node may close a connection because of its store. */
  readonly keepsClients: boolean;
  readonly hasGroups: boolean;
  readonly hasTurnover: boolean;
  readonly hasDelays: boolean;
}

export const RULES: Rules = { ...DEFAULT_RULES, bootstrapAfterMs: 3000, deadAfterMs: 5000 };

/** Nodes with whole stores, and clients with sessions there. */
export class SessionWorld {
  readonly time: World;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly settings: SessionSettings;
  readonly stores: StoreNode[] = [];
  readonly clients: Client[] = [];
  readonly groups: readonly SharedGroup[];
  readonly truth = new Truth();
  isWorking = true;
  isInTrouble = false;
  /** True once all faults have ended and the cluster has had time to recover. */
  isCalm = false;
  /** The time by which the cluster has recovered from the last outage. */
  wholeMs = 0;
  /** The time before which no further merge is tried while a node is down. */
  nextMergeMs = 0;
  deliveries = 0;
  leaderChanges = 0;
  readonly #leaders = new Map<string, string>();
  /** The settings of the links between nodes while no fault is active. */
  readonly link: LinkSettings;
  readonly #clocks: SeededRandom;
  readonly #byStore = new Map<number, SimNode>();

  constructor(seed: number, settings: SessionSettings) {
    this.time = new World(seed);
    this.settings = settings;
    this.random = this.time.random.fork('sessions');
    this.network = new Network(this.time);
    this.network.isTraced = false;
    this.link = { ...LAN, delayMs: this.random.pick([LAN.delayMs, 20]) };
    this.network.settings = this.link;
    this.#clocks = this.random.fork('clocks');
    for (let at = 1; at <= settings.stores; at++) this.join();
    for (let at = 1; at <= settings.clients; at++) this.clients.push(new Client(this, `c${at}`));
    this.groups = settings.hasGroups ? SharedGroup.all(settings.hasTurnover) : [];
    for (const group of this.groups)
      for (const id of group.members) this.clients.push(new Client(this, id, group));
  }

  /** Adds a node. The caller starts it. */
  join(): StoreNode {
    const label = `s${this.stores.length + 1}`;
    const node = this.network.addNode(label, label);
    node.clock = new NodeClock(this.time, this.#clocks.between(0, 1e6), this.#clocks.between(-50, 50), 0);
    const store = new StoreNode(this, node);
    this.stores.push(store);
    return store;
  }

  /**
   * True if one more client may stay away. Most clients must remain, and one that left after the faults would return
   * too soon.
   */
  get mayBeAway(): boolean {
    return this.isInTrouble && this.clients.filter(({ isAway }) => isAway).length < this.clients.length / 4;
  }

  get isAmbushed(): boolean {
    return this.isInTrouble && this.settings.hasAmbushes;
  }

  note(who: string, words: string): void {
    this.time.trace.note('event', who, words);
  }

  named(store: number, node: SimNode): void {
    this.#byStore.set(store, node);
  }

  leads(range: number, service: number, term: number, who: string): void {
    const key = `${range} ${term}`;
    const known = this.#leaders.get(key);
    if (known === who) return;
    if (known !== undefined) fail(`range ${range} has two leaders in term ${term}: ${known} and ${who}`);
    this.#leaders.set(key, who);
    this.leaderChanges++;
    const name = service === SERVICE.SESSIONS ? 'the sessions' : 'what is retained';
    this.note(who, `leads ${name} (${range.toString(36)}) in term ${term}`);
  }

  nodeOf(store: number): SimNode | undefined {
    return this.#byStore.get(store);
  }

  /** Restarts a store that died during a write. */
  revive(store: StoreNode): void {
    this.time.after(this.random.between(1, 2000), () => {
      if (!store.node.isUp) store.start();
    });
  }

  /** Notes that a range has taken a message from a member for the rest of its group. */
  returned(clientId: string): void {
    this.groups.find(({ members }) => members.includes(clientId))!.hasReturned = true;
    if (this.settings.hasTurnover && this.isInTrouble) ambushReturn(this);
  }

  received(client: Client, packet: Publish): void {
    const { text, qos } = packet;
    this.deliveries++;
    if (client.group !== undefined) return client.group.receives(this, client, packet);
    if (text.startsWith('will/')) {
      const will = this.truth.wills.get(text);
      if (will !== undefined) client.incarnation!.receivesWill(will, qos);
      if (this.isAmbushed) ambushWill(this);
      return;
    }
    const sent = this.truth.sent.get(text);
    if (sent === undefined) fail(`${client.id} gets "${text}", which nobody has published`);
    if (sent.delayMs > 0 && this.isAmbushed) ambushDue(this);
    client.incarnation!.receives(sent, qos, this.time.nowMs);
    client.incarnation!.receivesCopy(sent, packet);
  }

  // -- Final checks --------------------------------------------------------------------------------------------

  /** Describes the first deviation from the expected final state, or returns undefined if there is none. */
  difference(): string | undefined {
    return this.#unequal() ?? this.#unserved() ?? this.#owners() ?? leftoverNote(this);
  }

  #unequal(): string | undefined {
    const { isSpread } = this.settings;
    const services: number[] = isSpread ? [SERVICE.RETAINED] : [...TENANT_SERVICES];
    const lacking = this.stores.find(({ ranges }) => services.some(service => !ranges.has(service)));
    if (lacking !== undefined) return `${lacking.node.label} lacks a range`;
    const all = this.stores.flatMap(store =>
      store.replicas.filter(({ state }) => state !== undefined).map(replica => ({ store, replica })),
    );
    for (const rangeId of new Set(all.map(({ replica }) => replica.rangeId))) {
      const held = all.filter(({ replica }) => replica.rangeId === rangeId);
      const isEverywhere = services.includes(held[0]!.replica.descriptor!.service);
      const name = `range ${rangeId.toString(36)}`;
      if (held.length !== (isEverywhere ? this.stores.length : this.settings.rules.voters))
        return `${name} has ${held.length} replicas`;
      if (held.some(({ replica }) => replica.descriptor!.changing)) return `${name} is changing`;
      const last = Math.max(...held.map(({ replica }) => replica.raft.lastIndex));
      const states = held.map(({ store, replica }) => {
        if (replica.appliedIndex !== last)
          return `${store.node.label} is at ${replica.appliedIndex} of ${last}`;
        if (!store.ranges.journal.isEmpty) return `${store.node.label} has a journal`;
        const parts: string[] = [];
        for (const { start, end } of stateSpans(replica.descriptor!))
          store.disk.scan(start, end, (key, value) => {
            parts.push(`${Buffer.from(key).toString('latin1')}=${Buffer.from(value).toString('hex')}`);
            return true;
          });
        return parts.join('\n');
      });
      const other = states.findIndex(state => state !== states[0]);
      if (other > 0) return `${name} differs: ${firstDifference(states[0]!, states[other]!)}`;
    }
    return undefined;
  }

  #unserved(): string | undefined {
    for (const client of this.clients) {
      if (!client.isIdle) return `${client.id} waits`;
      const missing = client.incarnation!.missing(this.truth);
      const will = client.incarnation!.missingWill(this.truth.wills);
      if (will !== undefined) return `${client.id} has not got ${will.text}`;
      if (missing !== undefined)
        return `${client.id} has not got ${missing.text}, acknowledged at ${missing.ackedMs.toFixed(0)} ms`;
    }
    return this.groups.map(group => group.missing(this)).find(missing => missing !== undefined);
  }

  /** Checks that every session is attached to its client's current connection. */
  #owners(): string | undefined {
    for (const store of this.stores) {
      const { localSessions: sessions, proposer } = store.ranges.inbox;
      if (!proposer.isEmpty) return `${store.node.label} has commands left`;
      const held = this.clients.filter(({ id }) =>
        proposer.directory.replicaAt(sessions.keys.client(TENANT, id)),
      );
      const owners = new Map<string, SessionRecord>();
      for (const session of sessions.attached.values()) owners.set(session.clientId, session);
      if (owners.size !== sessions.attached.size) return 'a session has two owners';
      for (const { id, link } of held)
        if (owners.get(id)?.store !== link!.at.ranges.raft.id)
          return `${id} is at ${link!.at.node.label}, and its session is not`;
      if (sessions.count !== held.length) return `${store.node.label} counts ${sessions.count} sessions`;
      if (sessions.tenantStates.get(TENANT)?.byInstance) return 'sessions lie by instance';
      if (sessions.groupMessages.returners.size > 0) return 'returned messages wait';
      if (sessions.delayed.totals.size > 0) return 'delayed messages wait';
      if (sessions.messages !== 0) return `${sessions.messages} messages wait`;
      if (!isEmpty(store.disk, recordSpan(RECORD.BODY))) return `${store.node.label} has bodies left`;
    }
    return undefined;
  }
}

function firstDifference(one: string, other: string): string {
  const [left, right] = [one.split('\n'), other.split('\n')];
  const at = left.findIndex((line, index) => line !== right[index]);
  return JSON.stringify([left[at], right[at]]);
}
