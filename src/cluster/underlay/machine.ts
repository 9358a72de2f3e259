/** The interface of the underlay's state machine, and the plain data that it exchanges with its driver and the layers above. */

import type { CrdtMessage } from '../crdt/message.js';
import type { Address, Claim, GoneReason, HostId, HostRecord, Message, Packet, Path } from './message.js';

export interface UnderlayTiming {
  /** The interval between probes, which bounds the detection time (default 1,000). */
  readonly probeIntervalMs: number;
  /** How long a probe waits for a direct answer before indirect probes go out (default 500). */
  readonly probeTimeoutMs: number;
  readonly gossipIntervalMs: number;
  readonly healIntervalMs: number;
  /** First pause between two joins to a seed that does not answer; grows to `seedRetryMaxMs` at most, never given up. */
  readonly seedRetryMs: number;
  readonly seedRetryMaxMs: number;
}

/** One host as this host sees it. */
export interface HostView {
  readonly record: HostRecord;
  readonly state: 'alive' | 'suspect';
  /** Wall clock of the last change of `state` or of joining, milliseconds since 1970. */
  readonly sinceMs: number;
  /** Smoothed round-trip time of probes by datagram, milliseconds; -1 while none comes back. */
  readonly roundTripMs: number;
  /** The host's clock minus this host's in milliseconds, including the network delay. It is 0 before the first packet. */
  readonly clockSkewMs: number;
  /** True when probes reach it only through others while its own packets arrive here, or the other way round. */
  readonly oneWay: boolean;
  /** True if only other hosts got an answer to the last probe. */
  readonly isRelayed: boolean;
}

/** Exactly one for each change of the view. The host itself is in its own view from the start, without an event. */
export type HostEvent =
  | { readonly kind: 'joined'; readonly host: HostRecord }
  | { readonly kind: 'updated'; readonly host: HostRecord }
  | { readonly kind: 'suspected'; readonly host: HostRecord }
  | { readonly kind: 'trusted'; readonly host: HostRecord }
  | { readonly kind: 'gone'; readonly host: HostRecord; readonly reason: GoneReason }
  /** This host was evicted by an operator: it is silent from now on and stays out until its process starts again. */
  | { readonly kind: 'self-evicted'; readonly by: HostId };

/** Messages of one turn for one destination; the driver makes one packet of them (more if they do not fit). */
export interface Send {
  readonly to: Address;
  readonly path: Path;
  readonly messages: readonly Message[];
}

/** The output of a turn, as plain data for the driver to process. Each output is returned only once. */
export interface Ready {
  readonly sends: readonly Send[];
  readonly events: readonly HostEvent[];
  /** Messages for the layers above. */
  readonly payloads: readonly {
    readonly from: HostId;
    readonly channel: string;
    readonly bytes: Uint8Array;
  }[];
  /** Anti-entropy of maps other than the host map. */
  readonly crdt: readonly { readonly from: HostId; readonly map: string; readonly message: CrdtMessage }[];
}

/** The machine: everything that the layers above and the driver use. `Underlay` implements it. */
export interface UnderlayMachine {
  readonly self: HostRecord;
  /** A packet that the driver has opened and decoded. Never throws, whatever is in it. */
  receive(packet: Packet, from: Address, path: Path): void;
  /** Returns the claim that a packet with these messages has to carry. */
  claim(messages: readonly Message[]): Claim | undefined;
  /** Returns whether a packet comes from a host with other data, whose clocks must not be followed. */
  isForeign(packet: Packet): boolean;
  /** Reports a packet that has another key, or is forged or replayed. It is counted, and logged once a minute. */
  receiveSealed(from: Address, reason: 'key' | 'replay' | 'malformed'): void;
  unreachable(to: Address, path: Path): void;
  /** To be called at or after `nextDeadlineMs()` of the monotonic clock; calls at other times do no harm. */
  tick(): void;
  nextDeadlineMs(): number;
  ready(): Ready;
  /** The seeds as resolved now; may be called again whenever names resolve differently. Own address is ignored. */
  setSeeds(seeds: readonly Address[]): void;
  setAgents(agents: readonly string[]): void;
  /** To a host of the view; false when it is not in the view. */
  send(to: HostId, path: Path, message: Extract<Message, { kind: 'payload' | 'crdt' }>): boolean;
  /** Evicts a host on an operator's order, until its process restarts. Returns false unless it is in the view or lost. */
  evict(id: HostId): boolean;
  /** Starts to leave. `left()` becomes true once the news has spread or the time-out of leave.ts has passed. */
  leave(): void;
  left(): boolean;
  hosts(): readonly HostView[];
  /** Local health multiplier of Lifeguard: 0 is healthy. */
  healthScore(): number;
  /** Returns the state of each seed. This list and the following ones are bounded, and serve `cluster doctor`. */
  seedStates(): readonly SeedState[];
  /** Returns the seeds at whose addresses no host of the view answers. */
  silentSeeds(): readonly Address[];
  refusals(): readonly Refusal[];
  /** Returns the hosts that have failed, except those whose node has returned as another host or whose stores were forgotten. */
  lostHosts(): readonly { readonly record: HostRecord; readonly sinceMs: number }[];
  /** Counted since the start, for metrics. */
  readonly counters: UnderlayCounters;
}

export interface SeedState {
  readonly address: Address;
  /** Wall clock of the last join that was answered, milliseconds since 1970; 0 when none ever was. */
  readonly answeredMs: number;
  readonly tries: number;
}

/** Packets that were not taken in, one row for each address and reason. */
export interface Refusal {
  readonly address: Address;
  readonly why: 'environment' | 'key' | 'replay' | 'malformed' | 'evicted';
  /** The other environment's name where it is known. */
  readonly detail: string;
  readonly count: number;
  readonly lastMs: number;
}

export interface UnderlayCounters {
  probes: number;
  probeFailures: number;
  indirectProbes: number;
  suspicions: number;
  refutations: number;
  failures: number;
  heals: number;
  rumoursSent: number;
  rumoursHeard: number;
  joinsSent: number;
  joinsHeard: number;
  /** The host map's anti-entropy: comparisons that found a difference, deltas sent again, and malformed messages. */
  mapRepairs: number;
  mapResends: number;
  mapMalformed: number;
}
