import type { DictHost } from '../../../../src/broker/session-dict/links.js';
import { SessionDict } from '../../../../src/broker/session-dict/session-dict.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { type Owner, UNCHECKED } from '../../../../src/common/contract/owner.js';
import { KICK, type Ownership, writeOwnership } from '../../../../src/common/contract/session-dict.js';
import type { World } from '../world.js';
import type { IdsNetwork, Receiver } from './network.js';

export type Phase = 'claiming' | 'open' | 'leaving' | 'gone';

/** A connection of a client, as its mqtt thread knows it. */
export interface SimConnection {
  readonly host: IdsHost;
  readonly peer: number;
  readonly id: number;
  readonly clientId: string;
  /** The connection's will, which is unique among all connections, or '' if it has none. */
  readonly will: string;
  readonly owner: Owner;
  /** The answer to the claim, once it has come. */
  status?: number;
  readonly claimedMs: number;
  /** The total time for which the host had been frozen when the claim was made. */
  readonly frozenMs: number;
  phase: Phase;
  /** True if the client left during its claim. The id is released once the claim has been answered. */
  isAbandoned: boolean;
  /** The replies to kicks, which are sent when the connection has ended. */
  readonly kicks: (() => void)[];
}

export interface HostEvents {
  onOpen(connection: SimConnection): void;
  /** Reports that the broker closed the connection. The client may reconnect. */
  onThrownOut(connection: SimConnection): void;
  /** Reports that the host `by` has published a will. */
  onWill(will: string, by: IdsHost): void;
}

const THREADS = 2;
const TICK_MS = 100;
const RING_MS = 0.1;
/** The longest time from the end of a connection until its will is published and its inbox detached. */
const LEAVE_MS_MAX = 40;
const WILL_BYTES_MAX = 16 * 1_048_576;
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };

/** A simulated node: the real session dictionary, and models of the mqtt threads that exchange frames with it. */
export class IdsHost implements Receiver {
  readonly id: number;
  readonly dict: SessionDict;
  readonly connections = new Map<number, SimConnection>();
  /** True if the host keeps no wills, like a node without the mqtt module. */
  readonly keepsNoWills: boolean;
  isDead = false;
  private readonly time: World;
  private readonly events: HostEvents;
  private frozenUntilMs = 0;
  /** The total length of all freezes, including the remainder of the current one. */
  private frozenTotalMs = 0;
  private waiting: (() => void)[] = [];
  private isScheduled = false;
  private lastId = 0;
  private readonly claims = new Map<number, SimConnection>();

  constructor(id: number, keepsNoWills: boolean, time: World, network: IdsNetwork, events: HostEvents) {
    this.id = id;
    this.keepsNoWills = keepsNoWills;
    this.time = time;
    this.events = events;
    // Every host's clock has its own offset and speed.
    const offsetMs = time.random.below(1e9);
    const speed = time.random.between(0.9999, 1.0001);
    this.dict = new SessionDict((peer, bytes, start, end) =>
      this.toThread(peer, Buffer.from(bytes.subarray(start, end))),
    );
    this.dict.join({
      self: id,
      clock: { clusterMs: () => Number.NaN, monotonicMs: () => time.nowMs * speed + offsetMs },
      sendBatch: (host, batch, done) => network.sendBatch(id, host, batch, done),
      schedule: () => this.schedule(),
      log: NO_LOG,
      publishers: Array.from({ length: THREADS }, (_, thread) => thread + 1),
      willBytesMax: WILL_BYTES_MAX,
    });
    network.add(id, this);
    this.tick();
  }

  // -- the process -------------------------------------------------------------------------------------------

  when(call: () => void): void {
    if (this.isDead) return;
    if (this.time.nowMs < this.frozenUntilMs) this.waiting.push(call);
    else call();
  }

  /** The total time for which the host has been frozen so far. */
  get frozenMs(): number {
    return this.frozenTotalMs - Math.max(0, this.frozenUntilMs - this.time.nowMs);
  }

  freeze(forMs: number): void {
    if (this.time.nowMs < this.frozenUntilMs) return;
    this.frozenUntilMs = this.time.nowMs + forMs;
    this.frozenTotalMs += forMs;
    this.time.after(forMs, () => {
      for (const call of this.waiting.splice(0)) call();
    });
  }

  private tick(): void {
    if (this.isDead) return;
    this.dict.tick();
    this.time.after(TICK_MS, () => this.when(() => this.tick()));
  }

  private schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    this.time.after(0.01, () =>
      this.when(() => {
        this.isScheduled = false;
        this.dict.turn();
      }),
    );
  }

  hosts(others: readonly DictHost[]): void {
    this.when(() => this.dict.hosts(others));
  }

  /** Reports that another host has left the cluster or was declared dead. */
  gone(host: number, isDead: boolean): void {
    this.when(() => this.dict.gone(host, isDead));
  }

  receive(batch: Uint8Array): Uint8Array | undefined {
    return this.dict.receive(batch);
  }

  // -- its mqtt threads --------------------------------------------------------------------------------------

  connect(clientId: string, will: string, owner = UNCHECKED): SimConnection {
    const id = ++this.lastId;
    const connection: SimConnection = {
      host: this,
      peer: 1 + this.time.random.below(THREADS),
      id,
      clientId,
      will: this.keepsNoWills ? '' : will,
      owner,
      claimedMs: this.time.nowMs,
      frozenMs: this.frozenMs,
      phase: 'claiming',
      isAbandoned: false,
      kicks: [],
    };
    this.connections.set(id, connection);
    this.claims.set(id, connection);
    this.toMain(connection.peer, writer => {
      writeOwnership(writer.u8(OP.DICT_CLAIM).u32(id), named(connection));
      writer.raw(Buffer.from(connection.will));
    });
    return connection;
  }

  /** Disconnects a client gracefully. */
  disconnect(connection: SimConnection): void {
    if (connection.phase === 'claiming') connection.isAbandoned = true;
    else if (connection.phase === 'open') this.leave(connection, false);
  }

  private leave(connection: SimConnection, leavesWill: boolean): void {
    connection.phase = 'leaving';
    this.time.after(this.time.random.between(0, LEAVE_MS_MAX), () => {
      if (this.isDead) return;
      if (leavesWill && connection.will !== '') this.events.onWill(connection.will, this);
      this.release(connection);
    });
  }

  private release(connection: SimConnection): void {
    connection.phase = 'gone';
    this.connections.delete(connection.id);
    this.toMain(connection.peer, writer =>
      writeOwnership(writer.u8(OP.DICT_RELEASE).u32(0), named(connection)),
    );
    for (const done of connection.kicks) done();
  }

  private toThread(peer: number, bytes: Buffer): void {
    this.time.after(RING_MS, () => {
      if (!this.isDead) this.onFrame(peer, new ByteReader(bytes));
    });
  }

  private toMain(peer: number, write: (writer: ByteWriter) => void): void {
    const writer = new ByteWriter(64);
    write(writer);
    this.time.after(RING_MS, () => this.when(() => this.dict.onFrame(peer, writer.bytes, 0, writer.length)));
  }

  private onFrame(peer: number, reader: ByteReader): void {
    const op = reader.u8();
    const callId = reader.u32();
    if (op === OP.REPLY) {
      this.onClaimed(this.claims.get(callId)!, reader.u8());
      this.claims.delete(callId);
      return;
    }
    const reply = (status: number) => this.toMain(peer, writer => writer.u8(OP.REPLY).u32(callId).u8(status));
    const done = () => reply(STATUS.OK);
    if (op === OP.INBOX_WILL) {
      reader.text();
      this.publish(Buffer.from(reader.raw(reader.remaining)).toString(), done);
      return;
    }
    const connection = this.connections.get(reader.u32());
    if (op === OP.DICT_PROBE) return reply(connection?.phase === 'open' ? STATUS.GONE : STATUS.OK);
    if (connection === undefined) {
      done();
      return;
    }
    connection.kicks.push(done);
    if (connection.phase !== 'open') return;
    this.events.onThrownOut(connection);
    this.leave(connection, reader.u8() !== KICK.HELD_FOR_DEAD);
  }

  private publish(will: string, done: () => void): void {
    this.time.after(this.time.random.between(0, LEAVE_MS_MAX), () => {
      if (this.isDead) return;
      this.events.onWill(will, this);
      done();
    });
  }

  private onClaimed(connection: SimConnection, status: number): void {
    connection.status = status;
    if (status !== STATUS.OK) {
      connection.phase = 'gone';
      this.connections.delete(connection.id);
      if (!connection.isAbandoned) this.events.onThrownOut(connection);
      return;
    }
    connection.phase = 'open';
    this.events.onOpen(connection);
    if (connection.isAbandoned) this.disconnect(connection);
  }
}

function named({ clientId, id, owner }: SimConnection): Ownership {
  return { tenant: 't', clientId, connection: id, owner };
}
