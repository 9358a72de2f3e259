import { type ByteReader, type ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import type { FrameBatch } from '../../kv/coprocessor/frame-batch.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { SPLIT_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { INBOX_COMMAND } from '../state/commands.js';
import { KIND } from '../state/keys.js';
import { numberOfWill } from '../state/lifecycle.js';
import type { RangeMeta } from '../state/range-meta.js';
import { REKEYED_MAX } from '../state/rekey.js';
import { type LeftWill, nameOf, type Sessions } from '../state/sessions.js';
import type { TenantState } from '../state/tenant-state.js';

/** Gives the range a command of this node that nobody waits for. */
export type Order = (write: (command: ByteWriter) => void) => void;

const TENANTS_PER_TICK = 512;
const DUE_PER_TICK = 1000;
const DUE_PER_COMMAND = 20;
const REKEYS_PER_TICK = 16;
/** What is due, and the command that sees to it. */
const CHORES = [
  [KIND.EXPIRY, INBOX_COMMAND.EXPIRE],
  [KIND.WILL_DUE, INBOX_COMMAND.WILLS_DUE],
  [KIND.GARBAGE, INBOX_COMMAND.COLLECT],
] as const;
/** A will that could not be published is tried again after so many ticks. */
const AGAIN_TICKS = 1;
/** A new leader publishes none for so long. */
const SUCCESSION_MS = 1500;
/** Wills that threads are publishing. */
const UNDERWAY_MAX = 256;
/** Of a request's number. */
const CALL_ID_MAX = 0xffff_ffff;

/** The store of another node, which has no mqtt threads. */
interface Asker {
  readonly peer: number;
  readonly callId: number;
}

/** A will that a thread was asked to publish. */
interface Call {
  readonly peer: number;
  /** Of the range that is led here; undefined when another store asks. */
  readonly will?: LeftWill & { readonly number: number };
  readonly asker?: Asker;
}

/**
 * What the leader of the first range sees to for all, about once a second: sessions that expire, what they leave, and wills,
 * which an mqtt thread publishes, of its own node if that has any. What a former leader has published is
 * dropped where it comes again (contract/will.ts), except by shared groups of clean sessions: for their sake a new leader leaves
 * the former one time to say what it has done.
 */
export class Sweeper {
  private readonly mqttPeers: readonly number[];
  private readonly order: Order;
  private readonly calls = new Map<number, Call>();
  private lastCallId: number;
  private lastPeer = 0;
  /** Wills that a thread has or had, by {@link idOf}; with the tick at which they may be asked for again. */
  private readonly underWay = new Map<string, number>();
  /** Tenants take turns. */
  private round: Iterator<TenantState> | undefined;
  private ticks = 0;
  private term = 0;
  private mayPublishMs = 0;
  private readonly reader = new Reader();

  /** `seed`: another for each life of this thread, so that an answer to a former one names no call of this one. */
  constructor(mqttPeers: readonly number[], seed: number, order: Order) {
    this.mqttPeers = mqttPeers;
    this.order = order;
    this.lastCallId = seed;
  }

  tick(sessions: Sessions, first: RangeMeta, nowMs: number): void {
    this.ticks++;
    let work = 0;
    let rekeys = first.level < SPLIT_VERSION ? 0 : REKEYS_PER_TICK;
    for (
      let left = Math.min(TENANTS_PER_TICK, sessions.tenantStates.size);
      left > 0 && work < DUE_PER_TICK;
      left--
    ) {
      const { tenant, deadlines, byInstance } = this.nextOf(sessions);
      const isAway = first.placements.isMovedOut(tenant);
      for (const [kind, command] of CHORES) {
        if (isAway && kind !== KIND.GARBAGE) continue;
        const due = deadlines.get(kind)?.due(nowMs, DUE_PER_TICK) ?? [];
        this.give(command, tenant, due, nowMs);
        work += due.length;
      }
      for (let rest = isAway ? 0 : byInstance; rest > 0 && rekeys > 0; rest -= REKEYED_MAX, rekeys--)
        this.order(writer => writer.u8(INBOX_COMMAND.REKEY).text(tenant));
    }
  }

  private nextOf(sessions: Sessions): TenantState {
    const next = this.round?.next();
    if (next?.done === false) return next.value;
    this.round = sessions.tenantStates.values();
    return this.nextOf(sessions);
  }

  private give(command: number, tenant: string, due: readonly Uint8Array[], nowMs: number): void {
    for (let i = 0; i < due.length; i += DUE_PER_COMMAND) {
      const share = due.slice(i, i + DUE_PER_COMMAND);
      this.order(writer => {
        writer.u8(command);
        if (command !== INBOX_COMMAND.COLLECT) writer.u53(nowMs);
        writer.u32(share.length);
        for (const key of share) writer.text(tenant).blob(key);
      });
    }
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  /** To be asked in each turn. */
  mayPublish({ isLeader, raft }: Replica, nowMs: () => number): boolean {
    if (isLeader && raft.term !== this.term) {
      const { voters, learners } = raft.configuration;
      this.term = raft.term;
      this.mayPublishMs = voters.length + learners.length > 1 ? nowMs() + SUCCESSION_MS : 0;
    }
    if (this.mayPublishMs > 0 && nowMs() >= this.mayPublishMs) this.mayPublishMs = 0;
    return isLeader && this.mayPublishMs === 0;
  }

  /** Has wills published that have left their sessions. */
  publish(sessions: Sessions, reader: KvReader, out: FrameBatch): void {
    for (const wills of sessions.leftWills.values())
      for (const will of wills.values()) {
        if (this.calls.size >= UNDERWAY_MAX || this.mqttPeers.length === 0) return;
        if ((this.underWay.get(idOf(will)) ?? 0) <= this.ticks) this.publishOne(will, sessions, reader, out);
      }
  }

  /** By the mqtt threads in turn. What one is asked that is just being replaced is lost, and `peerLost` says so. */
  private publishOne(will: LeftWill, { keys }: Sessions, reader: KvReader, out: FrameBatch): void {
    const { tenant } = will;
    const stored = reader.get(keys.ofInstance(will, KIND.LEFT_WILL));
    if (stored === undefined) return;
    this.underWay.set(idOf(will), Number.POSITIVE_INFINITY);
    const value = this.reader.over(stored);
    value.text();
    const call = { will: { ...will, number: numberOfWill(stored) } };
    this.begin(call, out).text(tenant).raw(value.bytes, value.position, value.end);
    out.end();
  }

  private begin(call: Omit<Call, 'peer'>, out: FrameBatch): ByteWriter {
    this.lastPeer = (this.lastPeer + 1) % this.mqttPeers.length;
    this.lastCallId = (this.lastCallId % CALL_ID_MAX) + 1;
    const peer = this.mqttPeers[this.lastPeer]!;
    this.calls.set(this.lastCallId, { ...call, peer });
    return out.begin(peer, OP.INBOX_WILL, this.lastCallId);
  }

  /** The same for another store; it tries again what is not done. */
  publishFor(asker: Asker, body: ByteReader, out: FrameBatch): void {
    if (this.calls.size >= UNDERWAY_MAX || this.mqttPeers.length === 0) return refuse(asker, out);
    this.begin({ asker }, out).raw(body.bytes, body.position, body.end);
    out.end();
  }

  /** `body` stands at the status. */
  answered(peer: number, callId: number, body: ByteReader, out: FrameBatch): void {
    const call = this.calls.get(callId);
    if (call?.peer !== peer) return;
    this.calls.delete(callId);
    const status = body.u8();
    const { asker, will } = call;
    if (asker !== undefined) return out.reply(asker.peer, asker.callId, Uint8Array.of(status));
    const { tenant, clientId, instance, number } = will!;
    // A receiver whose queue is full does not get it: that is not to be tried again.
    if (status === STATUS.OK || status === STATUS.FULL)
      this.order(writer =>
        writer.u8(INBOX_COMMAND.WILL_DONE).text(tenant).text(clientId).u53(instance).u53(number),
      );
    else this.underWay.set(idOf(will!), this.ticks + AGAIN_TICKS);
  }

  /** What is done needs not be remembered. */
  willDone(will: Omit<LeftWill, 'isByClient'>): void {
    this.underWay.delete(idOf(will));
  }

  peerLost(peer: number, out: FrameBatch): void {
    for (const [callId, { peer: asked, will, asker }] of this.calls) {
      if (asked !== peer) continue;
      this.calls.delete(callId);
      if (will !== undefined) this.underWay.delete(idOf(will));
      else refuse(asker!, out);
    }
  }
}

function idOf({ tenant, clientId, instance }: Omit<LeftWill, 'isByClient'>): string {
  return `${instance} ${nameOf(tenant, clientId)}`;
}

function refuse({ peer, callId }: Asker, out: FrameBatch): void {
  out.reply(peer, callId, Uint8Array.of(STATUS.UNAVAILABLE));
}
