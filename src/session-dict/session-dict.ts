import { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP, STATUS } from '../contract/contract.js';
import { KICK, readOwnership } from '../contract/session-dict.js';
import type { Link, NotedHost } from './mail.js';
import { NOTE, type Note } from './notes.js';
import { OwnWills } from './own-wills.js';
import { DEPUTY, PendingWills } from './pending-wills.js';
import { type DictCluster, Registrars } from './registrars.js';
import { WillQuota } from './will-quota.js';

/**
 * Room `session-dict`: who owns a client id now, in the whole cluster.
 *
 * At most one live connection per (tenant, client id). A connection claims its id before its session opens; whoever has
 * it is told to let go, and the claim is granted when that has: its connection is closed, its will published, its inbox
 * detached. So a persistent session is never attached twice, and what the old connection had finished is known before the
 * new one is sent anything.
 *
 * | file | what |
 * | --- | --- |
 * | session-dict.ts | the connections of this node, and their claims |
 * | registrars.ts | who keeps which id; the way to them |
 * | registrar.ts | the ids that this host keeps for the cluster |
 * | mail.ts, notes.ts | what hosts tell each other, in order and once |
 * | own-wills.ts, will-backup.ts | wills without a stored session: those of this node, and those that others have told it |
 * | pending-wills.ts, will-quota.ts | wills of the dead on their way out; the memory for wills |
 *
 * Within a node, from threads (contract/session-dict.ts)
 *
 * | message | effect |
 * | --- | --- |
 * | DICT_CLAIM | the id is its; a former owner is kicked, a former claim that waits is answered GONE. Answered OK when nothing of them is left |
 * | DICT_RELEASE | the entry goes if the connection still owns it |
 * | reply to DICT_KICK | that one has let go |
 * | a thread died | its entries go |
 *
 * Between nodes: the *keeper* of an id is the host with the highest random weight for it among those of the view. A claim is
 * granted when the keeper has said so, too: it has a connection elsewhere closed first. Nobody waits for the cluster longer
 * than `WAIT_MS`, nor for a keeper that has been silent for so long; no quorum is asked. When the view changes, each node
 * tells new keepers of its connections, `ENTRIES_A_TURN` at a time, with their age, never a clock's time: the youngest
 * stays, the others are closed.
 *
 * A will without a stored session is told to another host, its *executor*, within a tick or two. When the teller dies, the
 * executor waits `GRACE_MS`, takes the client id as the oldest of all connections would, and has the will published: who has come
 * back keeps the id, and who comes meanwhile waits. It does so only while at least half of the hosts answer. A host that lived after
 * all hears of it (EXECUTED), and sends those clients away. No quorum, no disk.
 *
 * Invariants
 * - An id has at most one connection on a node that was granted and not kicked.
 * - Two nodes have a connection of one id only while their views differ, or while a keeper has not heard of both.
 * - Whatever a keeper knows of a host is what that host has told it in its present epoch (mail.ts), so nothing of a host that
 *   went, or was cut off, is left behind.
 * - A node that sees no other sends nothing, and asks nobody: a claim costs it a look into one map.
 *
 * Limits: one entry a connection (limits.connectionsMax); notes to a host as mail.ts says.
 *
 * Difference from BifroMQ: there the register is a service over streams, and a kick is sent when the newcomer has its
 * session already. Here the newcomer waits, so two sessions do not overlap.
 */

type Send = (peer: number, bytes: Uint8Array, start: number, end: number) => void;

/** A connection that owns its client id. */
class Holding {
  /** Mesh peer of its thread. */
  readonly peer: number;
  readonly connection: number;
  readonly claim: number;
  readonly sinceMs: number;
  /** The keeper that knows of it; null without a cluster. */
  told: Link | null = null;
  /** The client was let in. */
  isOpen = false;

  constructor(peer: number, connection: number, claim: number, sinceMs: number) {
    this.peer = peer;
    this.connection = connection;
    this.claim = claim;
    this.sinceMs = sinceMs;
  }
}

/** A claim without an answer. */
interface Waiting {
  readonly key: string;
  readonly holding: Holding;
  readonly callId: number;
  readonly dueMs: number;
  /** Its keeper is to be waited for. */
  asks: boolean;
}

/** What must go before anybody else may have the id. */
interface Leaving {
  /** Kicks without an answer. */
  kicks: number;
  /** Hosts that wait for it, with the numbers of their CLOSEs. */
  readonly closers: { readonly host: number; readonly number: number }[];
}

interface Kick {
  readonly key: string;
  readonly peer: number;
}

/** No claim waits longer for other nodes. */
export const WAIT_MS = 1_000;
const ENTRIES_A_TURN = 1_000;
/** Older than any connection: a deputy gives way to all of them. */
const LONG_AGO_MS = 1e12;

export class SessionDict {
  private readonly entries = new Map<string, Holding>();
  /** By the numbers of their claims, so the oldest is first. */
  private readonly waiting = new Map<number, Waiting>();
  private readonly leaving = new Map<string, Leaving>();
  private readonly kicks = new Map<number, Kick>();
  private readonly send: Send;
  private registrars: Registrars | undefined;
  private wills: OwnWills | undefined;
  private pendingWills: PendingWills | undefined;
  private readonly writer = new ByteWriter(256);
  private readonly reader = new ByteReader();
  private lastCall = 0;
  private lastClaim = 0;
  private round: Iterator<[string, Holding]> | undefined;
  /** Registrars have changed, and not all entries have been looked at since. */
  private isMoving = false;

  constructor(send: Send) {
    this.send = send;
  }

  /** This node may see others from now on; before its first client. */
  join(cluster: DictCluster): void {
    const { clock, log, willBytesMax, publishers } = cluster;
    this.registrars = new Registrars(cluster, {
      isHere: key => this.entries.has(key),
      onAnswered: (host, note) => this.onAnswered(host, note),
      onWillUnsent: (link, key) => this.wills?.onUnsent(link, key),
      onMoved: () => {
        this.isMoving = true;
        this.round = undefined;
        this.wills?.moved();
      },
    });
    const room = new WillQuota(willBytesMax, clock, log);
    this.wills = new OwnWills(this.registrars, room, key => this.onExecuted(key));
    this.pendingWills = new PendingWills(publishers, this.send);
  }

  /** Client ids that have a connection here. */
  get size(): number {
    return this.entries.size;
  }

  /** Entries of every list that is kept: none may grow without bound. */
  counts(): Readonly<Record<string, number>> {
    const { entries, waiting, leaving, kicks, registrars, wills, pendingWills } = this;
    const own = { entries: entries.size, waiting: waiting.size, leaving: leaving.size, kicks: kicks.size };
    return {
      ...own,
      wills: wills?.size ?? 0,
      pendingWills: pendingWills?.size ?? 0,
      ...registrars?.counts(),
    };
  }

  // -- threads -----------------------------------------------------------------------------------------------

  /** A frame from a thread: DICT_CLAIM, DICT_RELEASE, or a REPLY to a kick. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const reader = this.reader.over(bytes, start + 1, end);
    const callId = reader.u32();
    const op = bytes[start];
    if (op === OP.REPLY) {
      this.onPublished(callId, reader.u8());
      this.onLetGo(callId);
    } else {
      const { tenant, clientId, connection } = readOwnership(reader);
      const key = `${tenant}\0${clientId}`;
      if (op === OP.DICT_CLAIM) this.claim(key, peer, connection, callId, readWill(reader));
      else {
        const holding = this.entries.get(key);
        if (holding?.peer === peer && holding.connection === connection) this.ended(key, holding);
      }
    }
    this.registrars?.settle();
  }

  private claim(key: string, peer: number, connection: number, callId: number, will: string): void {
    const { registrars } = this;
    const sinceMs = registrars?.nowMs ?? 0;
    const former = this.entries.get(key);
    const holding = new Holding(peer, connection, ++this.lastClaim, sinceMs);
    this.entries.set(key, holding);
    registrars?.cameHere(key);
    this.wills?.made(key, will);
    if (former !== undefined) this.displace(key, former);
    const registrar = registrars?.registrarOf(key) ?? null;
    if (former !== undefined && former.told !== registrar) this.tell(key, former, NOTE.LEFT);
    const asks = registrar !== null && !registrars!.isSilent(registrar);
    this.await({ key, holding, callId, dueMs: sinceMs + WAIT_MS, asks }, registrar);
  }

  /** Until nobody else has the id. */
  private await(waiting: Waiting, registrar: Link | null): void {
    const { key, holding, callId, asks } = waiting;
    if (registrar === null && !this.leaving.has(key)) {
      this.answer(holding, callId, STATUS.OK);
      return;
    }
    this.waiting.set(holding.claim, waiting);
    holding.told = registrar;
    this.tell(key, holding, NOTE.CLAIM);
    if (!asks) this.settle(holding);
  }

  private answer(holding: Holding, callId: number, status: number): void {
    const { writer } = this;
    holding.isOpen = status === STATUS.OK;
    if (holding.peer === DEPUTY) {
      this.pendingWills!.onClaimed(callId, status);
      return;
    }
    writer.reset().u8(OP.REPLY).u32(callId).u8(status);
    this.send(holding.peer, writer.bytes, 0, writer.length);
  }

  /** Answers the claim if nobody is in its way any more. */
  private settle(holding: Holding): void {
    const waiting = this.waiting.get(holding.claim);
    if (waiting === undefined || waiting.asks || this.leaving.has(waiting.key)) return;
    this.waiting.delete(holding.claim);
    this.answer(holding, waiting.callId, STATUS.OK);
  }

  /** Its connection is over. */
  private ended(key: string, holding: Holding): void {
    this.waiting.delete(holding.claim);
    this.entries.delete(key);
    this.wills?.over(key);
    this.tell(key, holding, NOTE.LEFT);
  }

  /** Another one has the id now. */
  private displace(key: string, holding: Holding, why: number = KICK.TAKEN_OVER): void {
    const waiting = this.waiting.get(holding.claim);
    if (waiting === undefined) this.kick(key, holding, why);
    else {
      this.waiting.delete(holding.claim);
      this.answer(holding, waiting.callId, STATUS.GONE);
    }
  }

  private kick(key: string, { peer, connection }: Holding, why: number): void {
    const leaving = this.leaving.get(key);
    if (leaving === undefined) this.leaving.set(key, { kicks: 1, closers: [] });
    else leaving.kicks++;
    if (peer === DEPUTY) {
      // It is about to go, and the answer to its own call says so.
      this.kicks.set(connection, { key, peer });
      return;
    }
    const callId = this.nextCall();
    this.kicks.set(callId, { key, peer });
    const { writer } = this;
    writer.reset().u8(OP.DICT_KICK).u32(callId).u32(connection).u8(why);
    this.send(peer, writer.bytes, 0, writer.length);
  }

  private nextCall(): number {
    this.lastCall = (this.lastCall % 0xffff_ffff) + 1;
    return this.lastCall;
  }

  private onLetGo(callId: number): void {
    const kick = this.kicks.get(callId);
    if (kick === undefined) return;
    this.kicks.delete(callId);
    this.leaving.get(kick.key)!.kicks--;
    this.goOn(kick.key);
  }

  /** Something has left: when all has, whoever waits may go on. */
  private goOn(key: string): void {
    const leaving = this.leaving.get(key)!;
    if (leaving.kicks > 0) return;
    this.leaving.delete(key);
    for (const { host, number } of leaving.closers) this.closed(host, number);
    const holding = this.entries.get(key);
    if (holding !== undefined) this.settle(holding);
  }

  /** The thread of a shard died, and its connections with it; its successor is reached already. */
  peerLost(peer: number): void {
    for (const [key, holding] of this.entries) if (holding.peer === peer) this.ended(key, holding);
    for (const [callId, kick] of [...this.kicks]) if (kick.peer === peer) this.onLetGo(callId);
    for (const callId of this.pendingWills?.of(peer) ?? []) {
      this.onPublished(callId, STATUS.UNAVAILABLE);
      this.onLetGo(callId);
    }
    this.registrars?.settle();
  }

  // -- other nodes -------------------------------------------------------------------------------------------

  /** The others of the view that know client ids, whenever they change. */
  hosts(others: readonly NotedHost[]): void {
    this.registrars?.hosts(others);
  }

  /** A host has left the cluster: in good order, or it `isDead`. */
  gone(host: number, isDead: boolean): void {
    this.registrars?.gone(host, isDead);
  }

  /** This node is in no cluster any more, nor will it be: nobody asks it, and it asks nobody. */
  part(): void {
    for (const holding of this.entries.values()) holding.told = null;
    this.registrars = this.wills = undefined;
    for (const waiting of this.waiting.values()) {
      waiting.asks = false;
      this.settle(waiting.holding);
    }
  }

  /** A batch of another host, and the answer to it; undefined when that is to try again. */
  receive(batch: Uint8Array): Uint8Array | undefined {
    const { registrars } = this;
    if (registrars === undefined) return undefined;
    const answer = registrars.receive(batch);
    registrars.settle();
    registrars.wake();
    return answer;
  }

  private tell(key: string, { told, claim, sinceMs }: Holding, kind: number): void {
    if (told !== null) this.registrars!.tell(told, { kind, key, claim, more: sinceMs });
  }

  private onAnswered(host: number, { kind, key, claim, more }: Note): void {
    if (kind === NOTE.CLOSE) {
      this.close(key, claim, host, more);
      return;
    }
    if (kind === NOTE.EXECUTED) {
      this.wills!.onEpochExecuted(claim);
      return;
    }
    const waiting = this.waiting.get(claim);
    if (waiting === undefined) return;
    waiting.asks = false;
    this.settle(waiting.holding);
  }

  /** A keeper knows somebody younger elsewhere: all that is here under this claim and older ones ends. */
  private close(key: string, claim: number, host: number, number: number): void {
    const holding = this.entries.get(key);
    if (holding !== undefined && holding.claim <= claim) {
      this.entries.delete(key);
      this.wills!.over(key);
      this.displace(key, holding);
      if (holding.told?.host !== host) this.tell(key, holding, NOTE.LEFT);
    }
    const leaving = this.leaving.get(key);
    if (leaving === undefined) this.closed(host, number);
    else leaving.closers.push({ host, number });
  }

  private closed(host: number, number: number): void {
    this.registrars?.answer(host, { kind: NOTE.CLOSED, key: '', claim: number, more: 0 });
  }

  // -- wills of the dead -------------------------------------------------------------------------------------

  /** Takes the id, unless somebody has it, until the will is out: who comes back waits for that. */
  private represent(key: string, message: string, isAgain: boolean): void {
    const registrars = this.registrars!;
    if (this.entries.has(key)) return;
    const callId = this.nextCall();
    this.pendingWills!.add(callId, key, message, isAgain);
    const holding = new Holding(DEPUTY, callId, ++this.lastClaim, registrars.nowMs - LONG_AGO_MS);
    this.entries.set(key, holding);
    const registrar = registrars.registrarOf(key);
    this.await(
      { key, holding, callId, dueMs: Number.POSITIVE_INFINITY, asks: registrar !== null },
      registrar,
    );
  }

  /** The answer to a deputy's call, if it was one. */
  private onPublished(callId: number, status: number): void {
    const pendingWill = this.pendingWills?.end(callId);
    if (pendingWill === undefined) return;
    const { key, message, isAgain } = pendingWill;
    const holding = this.entries.get(key);
    if (holding?.peer !== DEPUTY || holding.connection !== callId) return;
    this.ended(key, holding);
    if (status !== STATUS.OK && !isAgain) this.registrars?.willBackup.tryLater(key, message);
    this.registrars?.wake();
  }

  /** The other nodes held this one for dead, and the client's will is out: it has to notice. */
  private onExecuted(key: string): void {
    const holding = this.entries.get(key)!;
    this.tell(key, holding, NOTE.LEFT);
    this.entries.delete(key);
    this.wills!.over(key);
    this.displace(key, holding, KICK.HELD_FOR_DEAD);
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** To be called after `schedule`, and {@link tick} ten times a second: what was told leaves, and keepers are told. */
  turn(): void {
    const { registrars } = this;
    if (registrars === undefined) return;
    if (!registrars.isFull) {
      if (this.isMoving && this.round === undefined) this.askAgain(registrars);
      if (this.isMoving && this.sweep(registrars)) this.isMoving = false;
      const isTold = this.wills!.turn(ENTRIES_A_TURN);
      if (this.isMoving || !isTold) registrars.wake();
    }
    const count = Math.min(ENTRIES_A_TURN, this.pendingWills!.room);
    const isMore = registrars.willBackup.sweep(count, (key, message, isAgain) =>
      this.represent(key, message, isAgain),
    );
    if (isMore && count > 0) registrars.wake();
    registrars.settle();
    registrars.flush();
  }

  tick(): void {
    const { registrars } = this;
    if (registrars === undefined) return;
    const { nowMs } = registrars;
    registrars.tick();
    this.wills!.tick();
    for (const waiting of this.waiting.values()) {
      if (waiting.dueMs === Number.POSITIVE_INFINITY) continue;
      if (waiting.dueMs > nowMs) break;
      waiting.asks = false;
      this.settle(waiting.holding);
    }
    if (!this.isMoving) this.sweep(registrars);
    registrars.wake();
  }

  /** Clients that wait come first. */
  private askAgain(registrars: Registrars): void {
    for (const { key, holding } of this.waiting.values()) this.place(key, holding, registrars);
  }

  /** Looks at some entries, first those of this node, then those that it keeps; true at the end of a round. */
  private sweep(registrars: Registrars): boolean {
    this.round ??= this.entries.entries();
    for (let left = ENTRIES_A_TURN; left > 0; left--) {
      const { done, value } = this.round.next();
      if (done === true) {
        if (!registrars.sweep(left)) return false;
        this.round = undefined;
        return true;
      }
      this.place(value[0], value[1], registrars);
    }
    return false;
  }

  /** Tells the keeper of now, if that is another one. */
  private place(key: string, holding: Holding, registrars: Registrars): void {
    const registrar = registrars.registrarOf(key);
    if (registrar === holding.told) return;
    this.tell(key, holding, NOTE.LEFT);
    holding.told = registrar;
    this.tell(key, holding, holding.isOpen ? NOTE.KEEP : NOTE.CLAIM);
    const waiting = this.waiting.get(holding.claim);
    if (registrar !== null || waiting === undefined) return;
    waiting.asks = false;
    this.settle(holding);
  }
}

/** Bytes as characters; '' when none follow. */
function readWill(reader: ByteReader): string {
  const { bytes, position, remaining } = reader;
  if (remaining === 0) return '';
  return Buffer.from(bytes.buffer, bytes.byteOffset + position, remaining).toString('latin1');
}
