import { ByteWriter } from '../../common/base/bytes.js';
import { OP, STATUS, type Status } from '../../common/contract/contract.js';
import type { Owner as User } from '../../common/contract/owner.js';

export type Send = (peer: number, bytes: Uint8Array, start: number, end: number) => void;

/** A connection of this node. */
interface LocalConnection {
  /** The mesh peer of the connection's thread. */
  readonly peer: number;
  readonly connection: number;
}

/** A question that waits for the thread that has the client's connection. */
interface Probe {
  readonly peer: number;
  done(isNewer: boolean): void;
}

/** Writes the frames that session-dict sends to the mqtt threads, and keeps its unanswered probes. */
export class ThreadCalls {
  private readonly send: Send;
  private readonly writer = new ByteWriter(256);
  private readonly probes = new Map<number, Probe>();
  private lastCall = 0;

  constructor(send: Send) {
    this.send = send;
  }

  get probeCount(): number {
    return this.probes.size;
  }

  nextCall(): number {
    this.lastCall = (this.lastCall % 0xffff_ffff) + 1;
    return this.lastCall;
  }

  reply(peer: number, callId: number, status: Status): void {
    this.begin(OP.REPLY, callId).u8(status);
    this.sendTo(peer);
  }

  /** Answers a claim that leaves the client id to another user. */
  refuse(peer: number, callId: number, holder: User, isOpen: boolean): void {
    const status = isOpen ? STATUS.OWNED : STATUS.CONTESTED;
    this.begin(OP.REPLY, callId).u8(status).text(holder);
    this.sendTo(peer);
  }

  kick({ peer, connection }: LocalConnection, callId: number, reason: number): void {
    this.begin(OP.DICT_KICK, callId).u32(connection).u8(reason);
    this.sendTo(peer);
  }

  /** Asks whether a connection has got its CONNACK, is still open, and is newer than `connectedMs`. */
  probe({ peer, connection }: LocalConnection, connectedMs: number, done: Probe['done']): void {
    const callId = this.nextCall();
    this.probes.set(callId, { peer, done });
    this.begin(OP.DICT_PROBE, callId).u32(connection).u53(connectedMs);
    this.sendTo(peer);
  }

  /** Handles the reply to a probe, and ignores the replies to other calls. */
  onProbed(callId: number, isNewer: boolean): void {
    const probe = this.probes.get(callId);
    if (probe === undefined) return;
    this.probes.delete(callId);
    probe.done(isNewer);
  }

  peerLost(peer: number): void {
    for (const [callId, probe] of this.probes) if (probe.peer === peer) this.onProbed(callId, false);
  }

  private begin(op: number, callId: number): ByteWriter {
    return this.writer.reset().u8(op).u32(callId);
  }

  private sendTo(peer: number): void {
    this.send(peer, this.writer.bytes, 0, this.writer.length);
  }
}
