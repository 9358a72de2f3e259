import type { Env } from '../../../common/base/env.js';
import { below } from '../chance.js';
import type { Context } from '../context.js';
import type { UnderlayCounters, UnderlayTiming } from '../machine.js';
import type { Address, HostId, Path } from '../message.js';
import type { Outbox } from '../outbox.js';
import type { Link, Member } from '../view/members.js';
import type { OwnRecord } from '../view/own-record.js';
import type { View } from '../view/view.js';
import type { LocalHealth } from './health.js';
import { ProbeList } from './probe-list.js';
import { Relays } from './relays.js';

/** Hosts that are asked to probe for us (SWIM's k). */
const RELAYS_REQUESTED = 3;

/**
 * On slow links, a probe waits at least this many round trips for a direct response, and INDIRECT_ROUND_TRIPS more for
 * one through relays or over a new stream. A probe may then end after the next one has begun. A round trip counts as at
 * most one probe interval, so that a host that answers ever more slowly is still detected.
 */
const DIRECT_ROUND_TRIPS = 1.5;
const INDIRECT_ROUND_TRIPS = 3;

/** The limit on concurrent probes. One more ends the oldest early. */
const PROBES_MAX = 4;

/** The expected number of hosts, in a cluster of any size, that probe a new suspect out of turn. */
const CONFIRMERS = 6;

/** A relay's nack comes this share of the remaining time after it was asked, so that it is in time. */
const NACK_SHARE = 0.8;

/** The longest time for which this host relays a probe for another, in milliseconds. */
const NACK_AFTER_MAX_MS = 10_000;

const SEQUENCE_MAX = 0x3fff_ffff;

/** The sequence number of pings whose ack is ignored. */
const NOT_REQUESTED = 0;

/** A target's round-trip time is forgotten after this many answered probes in a row without a datagram from it. */
const UNMEASURED_PROBES = 3;

const PROMPT_MS = 1_000;

const NEVER = Number.POSITIVE_INFINITY;

interface Probe {
  readonly target: Member;
  readonly sequence: number;
  readonly sentMs: number;
  /** The expected round-trip time to the target, or 0 if it is unknown. */
  readonly roundTripMs: number;
  /** The time at which the indirect probes are due, or Infinity once they are sent. */
  indirectMs: number;
  /** The time at which the probe succeeds or fails. */
  readonly endMs: number;
  isAcked: boolean;
  isDirect: boolean;
  /** Answered by datagram. */
  isMeasured: boolean;
  hasRelays: boolean;
  nacksMissing: number;
}

/**
 * The failure detector of SWIM (Das et al. 2002, section 3.1) with Lifeguard's local health (Dadgar et al. 2018). One
 * probe in each interval: ping; without a response in time, the ping again, by both paths, and ping-requests to a few others:
 * the stream gets through where datagrams are lost. Nothing by the end of the interval: the target is suspected. Where
 * round trips are long a probe has more time than that.
 */
export class Detector {
  readonly relays: Relays;
  private readonly list: ProbeList;
  private readonly own: OwnRecord;
  private readonly view: View;
  private readonly health: LocalHealth;
  private readonly outbox: Outbox;
  private readonly env: Env;
  private readonly timing: UnderlayTiming;
  private readonly counters: UnderlayCounters;
  /** The running probes, oldest first. There are several only if answers are slow. */
  private probes: Probe[] = [];
  /** Smoothed round-trip time to all hosts; 0 before the first is measured. */
  private roundTripMs = 0;
  private beginMs = NEVER;
  private sequence = 0;

  constructor({ own, health, outbox, env, timing, counters }: Context, view: View) {
    this.own = own;
    this.view = view;
    this.health = health;
    this.outbox = outbox;
    this.env = env;
    this.timing = timing;
    this.counters = counters;
    this.list = new ProbeList(env.random);
    this.relays = new Relays(outbox);
  }

  /** Entries of the list of targets. */
  get size(): number {
    return this.list.size;
  }

  get nextMs(): number {
    let nextMs = Math.min(this.beginMs, this.relays.nextMs);
    for (const { indirectMs, endMs } of this.probes) nextMs = Math.min(nextMs, indirectMs, endMs);
    return nextMs;
  }

  add(member: Member): void {
    this.list.add(member, this.view.members.size);
    if (this.beginMs < NEVER) return;
    // Hosts that started together shall not probe in step.
    this.beginMs =
      this.env.clock.monotonicMs() + below(this.env.random, Math.ceil(this.timing.probeIntervalMs));
  }

  /** Probes a member soon, because there is a hint that it may have failed. */
  hasten(member: Member): void {
    this.list.hasten(member);
  }

  /** Probes a member that others suspect, with a probability that makes a few hosts of the cluster do so. */
  maybeConfirm(member: Member): void {
    const { hosts } = this.view;
    if (hosts <= CONFIRMERS || below(this.env.random, hosts) < CONFIRMERS) this.list.hasten(member);
  }

  /** Stops probing, and stops relaying for other hosts. */
  stop(): void {
    this.probes = [];
    this.beginMs = NEVER;
  }

  tick(nowMs: number): void {
    this.relays.tick(nowMs);
    while (this.probes.length > 0 && nowMs >= this.probes[0]!.endMs) this.finish(this.probes.shift()!);
    for (const probe of this.probes) if (nowMs >= probe.indirectMs) this.probeIndirectly(probe, nowMs);
    if (nowMs < this.beginMs) return;
    if (this.probes.length >= PROBES_MAX) this.finish(this.probes.shift()!);
    this.begin(nowMs);
  }

  /** Abandons the running probes after this host was stalled, because missed answers say nothing about the targets. */
  wake(nowMs: number): void {
    if (this.probes.length === 0) return;
    this.probes = [];
    this.beginMs = nowMs;
    this.health.worse(1);
  }

  /** Pings a suspect outside the probe order, so that it can refute the suspicion. */
  remind({ record: { id, address }, suspicion }: Member): void {
    const suspected = suspicion?.incarnation ?? -1;
    this.outbox.push(address, id, 'datagram', {
      kind: 'ping',
      sequence: NOT_REQUESTED,
      target: id,
      suspected,
    });
  }

  private begin(nowMs: number): void {
    const target = this.list.take();
    if (target === undefined) {
      this.beginMs = NEVER;
      return;
    }
    const { factor } = this.health;
    const { id, address } = target.record;
    this.beginMs = nowMs + this.timing.probeIntervalMs * factor;
    const measuredMs = Math.max(this.roundTripMs, target.link?.roundTripMs ?? 0);
    const roundTripMs = Math.min(this.timing.probeIntervalMs, measuredMs);
    const indirectMs =
      nowMs + Math.max(this.timing.probeTimeoutMs * factor, DIRECT_ROUND_TRIPS * roundTripMs);
    // A probe ends before the one after it ends, so that they are judged in order.
    const lastMs = this.probes.at(-1)?.endMs ?? 0;
    const endMs = Math.max(this.beginMs, indirectMs + INDIRECT_ROUND_TRIPS * roundTripMs, lastMs);
    const sequence = this.nextSequence();
    this.probes.push({
      target,
      sequence,
      sentMs: nowMs,
      roundTripMs,
      indirectMs,
      endMs,
      isAcked: false,
      isDirect: false,
      isMeasured: false,
      hasRelays: false,
      nacksMissing: 0,
    });
    this.counters.probes += 1;
    this.outbox.push(address, id, 'datagram', {
      kind: 'ping',
      sequence,
      target: id,
      suspected: accused(target),
    });
  }

  private probeIndirectly(probe: Probe, nowMs: number): void {
    probe.indirectMs = NEVER;
    const { target, sequence } = probe;
    if (probe.isAcked || target.index < 0) return;
    const { id, address } = target.record;
    const leftMs = (probe.endMs - nowMs) * NACK_SHARE - probe.roundTripMs;
    const nackAfterMs = Math.max(0, Math.floor(leftMs));
    const again = { kind: 'ping', sequence, target: id, suspected: accused(target) } as const;
    this.outbox.push(address, id, 'datagram', again);
    this.outbox.push(address, id, 'stream', again);
    for (const relay of this.pickRelays(target)) {
      this.counters.indirectProbes += 1;
      probe.hasRelays = true;
      probe.nacksMissing += 1;
      const requested = { kind: 'ping-request', sequence, target: id, address, nackAfterMs } as const;
      this.outbox.push(relay.record.address, relay.record.id, 'datagram', requested);
    }
  }

  /** Healthy hosts at random; fewer than wanted when few are found in a bounded search. */
  private pickRelays(target: Member): Member[] {
    const { list } = this.view.members;
    const relays: Member[] = [];
    const from = below(this.env.random, list.length);
    for (let tries = 0; tries < 4 * RELAYS_REQUESTED && relays.length < RELAYS_REQUESTED; tries++) {
      // A short list is walked, so that the only relay there is will be found.
      const isShort = list.length <= 4 * RELAYS_REQUESTED;
      if (isShort && tries >= list.length) break;
      const at = isShort ? (from + tries) % list.length : below(this.env.random, list.length);
      const relay = list[at]!;
      if (relay !== target && relay.suspicion === null && !relays.includes(relay)) relays.push(relay);
    }
    return relays;
  }

  /** Judges a probe whose time is over. */
  private finish(probe: Probe): void {
    const { target } = probe;
    if (target.index < 0) return;
    if (probe.isAcked) {
      if (target.link !== null) judgeLink(target.link, probe);
      return;
    }
    this.counters.probeFailures += 1;
    // If relays were asked, only their silence counts against this host (Lifeguard, section 4.1). It counts once per
    // probe: in a partitioned cluster half of the relays are unreachable, and that must not slow down every host.
    this.health.worse(probe.hasRelays ? Math.min(1, probe.nacksMissing) : 1);
    const { id, incarnation } = target.record;
    const wasSuspected = target.suspicion !== null;
    this.view.suspect(id, incarnation, this.own.id);
    if (!wasSuspected)
      this.outbox.push(target.record.address, id, 'stream', {
        kind: 'suspect',
        id,
        incarnation,
        by: this.own.id,
      });
  }

  // -- Answers ---------------------------------------------------------------------------------------------

  onAck(sequence: number, target: HostId, from: HostId, path: Path, nowMs: number): void {
    const probe = this.probeOf(sequence, target);
    if (probe === undefined) {
      if (from === target) this.relays.onResponse('ack', sequence, target);
      return;
    }
    if (from === target) {
      probe.isDirect = true;
      const { link } = probe.target;
      if (path === 'datagram') probe.target.needsStream = false;
      else if (!probe.isAcked && link !== null && link.roundTripMs < 0) probe.target.needsStream = true;
      // After a retransmission it is unknown which ping was answered (Karn's rule).
      if (link !== null && path === 'datagram' && probe.indirectMs < NEVER) {
        probe.isMeasured = true;
        const roundTripMs = nowMs - probe.sentMs;
        link.roundTripMs = smoothed(link.roundTripMs, roundTripMs);
        this.roundTripMs = smoothed(this.roundTripMs || -1, roundTripMs);
      }
    }
    if (probe.isAcked) return;
    probe.isAcked = true;
    this.health.better();
  }

  /** Returns whether an ack answers a probe that began less than a second ago. */
  isPrompt(sequence: number, target: HostId, nowMs: number): boolean {
    const probe = this.probeOf(sequence, target);
    return probe !== undefined && nowMs - probe.sentMs < PROMPT_MS;
  }

  onNack(sequence: number, target: HostId): void {
    const probe = this.probeOf(sequence, target);
    if (probe !== undefined && probe.nacksMissing > 0) probe.nacksMissing -= 1;
  }

  /** Handles the response that another host has the address of `target`, which proves a restart. */
  onMistaken(sequence: number, target: HostId): void {
    const isMine = this.probeOf(sequence, target) !== undefined;
    if (!isMine && !this.relays.onResponse('mistaken', sequence, target)) return;
    const member = this.view.members.get(target);
    if (member !== undefined) this.view.gone(target, member.record.incarnation, 'replaced', this.own.id);
  }

  onPingRequest(
    requested: {
      kind: 'ping-request';
      sequence: number;
      target: HostId;
      address: Address;
      nackAfterMs: number;
    },
    requester: HostId,
    requesterAddress: Address,
    nowMs: number,
  ): void {
    const nackAfterMs = Math.min(NACK_AFTER_MAX_MS, Math.max(0, requested.nackAfterMs));
    const target = this.view.members.get(requested.target);
    const suspected = target === undefined ? -1 : accused(target);
    const bounded = { ...requested, nackAfterMs };
    this.relays.begin(bounded, requester, requesterAddress, this.nextSequence(), suspected, nowMs);
  }

  /** The stream to the target is refused: no use waiting for the direct response. */
  onUnreachable(to: Address, nowMs: number): void {
    for (const probe of this.probes) {
      const isWaiting = !probe.isAcked && probe.indirectMs < NEVER;
      if (isWaiting && probe.target.record.address === to) this.probeIndirectly(probe, nowMs);
    }
  }

  private probeOf(sequence: number, target: HostId): Probe | undefined {
    for (const probe of this.probes)
      if (probe.sequence === sequence && probe.target.record.id === target) return probe;
    return undefined;
  }

  private nextSequence(): number {
    this.sequence = this.sequence >= SEQUENCE_MAX ? 1 : this.sequence + 1;
    return this.sequence;
  }
}

/** Updates the statistics of the paths to a probe's target after the probe was answered. */
function judgeLink(link: Link, { isDirect, isMeasured, sentMs }: Probe): void {
  if (link.indirectOnly === 0) link.relayedSinceMs = sentMs;
  link.indirectOnly = isDirect ? 0 : link.indirectOnly + 1;
  link.unmeasured = isMeasured ? 0 : link.unmeasured + 1;
  if (link.unmeasured >= UNMEASURED_PROBES) link.roundTripMs = -1;
}

/** RFC 6298, section 2; `soFar` is negative before the first measurement. */
function smoothed(soFar: number, measured: number): number {
  return soFar < 0 ? measured : soFar * 0.875 + measured * 0.125;
}

/** Buddy piggyback: the incarnation at which the member is suspected, -1 if it is not (Lifeguard, section 4.3). */
function accused(member: Member): number {
  return member.suspicion === null ? -1 : member.suspicion.incarnation;
}
