/**
 * One WebSocket as a peer, whichever library has the socket: `ws.ts` says how and within which limits, and a subclass
 * says how its library does what is `abstract` here.
 */
import type { ReceiveMemory } from '../connection/receive-memory.js';
import {
  type Accept,
  type CloseCause,
  type Gatherer,
  type Peer,
  type PeerCertificate,
  type PeerHandler,
  PLACE,
  type Place,
} from '../connection/transport.js';
import type { Gathered, Gathering } from './ws-gathering.js';

const CLOSE_NORMAL = 1000;
const CLOSE_NOT_ACCEPTABLE = 1003;
const CLOSE_TRY_AGAIN_LATER = 1013;

/** What a peer needs of the listener that accepted it. */
export interface WsPeerOwner {
  readonly transport: 'ws' | 'wss';
  readonly endTimeoutMs: number;
  readonly destroying: boolean;
  readonly gathering: Gathering;
  /** Bytes held for all paused peers; each peer keeps its share in here. */
  heldBytes: number;
  /** Peers whose client has closed before all that it sent was taken. */
  readonly closeHeld: Set<WsPeer>;
  mayHold(peerBytes: number, bytes: number): boolean;
  forget(peer: WsPeer): void;
  settle(): void;
}

export abstract class WsPeer implements Peer, Gathered {
  readonly place: Place;
  protected readonly owner: WsPeerOwner;
  protected cause: CloseCause | undefined = undefined;
  /** We called `abort` or `endFrame`: the library may run its close handler from within that call. */
  protected closingHere = false;
  #handler: PeerHandler | undefined = undefined;
  #address: string | undefined;
  /** The socket may be used: from `start` until `closed`. */
  #live = false;
  #paused = false;
  #ending = false;
  #deliveryDue = false;
  #drainAwaited = false;
  /** The client has closed, but somebody is still busy with what it sent before; `onClose` comes after that. */
  #closeHeld = false;
  #held: Buffer[] | undefined = undefined;
  #heldBytes = 0;
  #timer: NodeJS.Timeout | undefined = undefined;

  constructor(owner: WsPeerOwner, place: Place, address: string | undefined) {
    this.owner = owner;
    this.place = place;
    this.#address = address;
  }

  // -- what the library does; called while the socket may be used ------------------------------------------------

  /** Bytes that the kernel has not taken. */
  protected abstract bufferedBytes(): number;
  /** One binary message; returns `bufferedBytes`. */
  protected abstract sendMessage(bytes: Buffer): number;
  /** Says goodbye, then closes. */
  protected abstract endFrame(code: number, reason: string): void;
  protected abstract abort(): void;
  protected abstract readAddress(): string;
  /** Stops and resumes reading from the socket, where the library can. */
  protected abstract read(wanted: boolean): void;

  // -- what the connection above calls ---------------------------------------------------------------------------

  get transport(): 'ws' | 'wss' {
    return this.owner.transport;
  }

  get remoteAddress(): string {
    this.#address ??= this.#live ? this.readAddress() : '';
    return this.#address;
  }

  get remotePort(): number {
    return 0;
  }

  get admitted(): boolean {
    return this.place === PLACE.SEAT;
  }

  get certificate(): PeerCertificate | undefined {
    return undefined;
  }

  get pendingBytes(): number {
    return this.#live ? this.bufferedBytes() : 0;
  }

  write(bytes: Buffer): number {
    if (!this.#live || this.#ending || bytes.length === 0) return this.pendingBytes;
    const pending = this.sendMessage(bytes);
    if (pending > 0) this.#drainAwaited = true;
    return pending;
  }

  pause(): void {
    if (this.#paused || this.#ending) return;
    this.#paused = true;
    if (this.#live) this.read(false);
  }

  resume(): void {
    if (!this.#paused) return;
    this.#paused = false;
    if (this.#live && !this.#ending) this.read(true);
    if ((this.#held === undefined && !this.#closeHeld) || this.#deliveryDue) return;
    this.#deliveryDue = true;
    setImmediate(onDeliveryDue, this);
  }

  end(): void {
    if (this.#closeHeld) this.destroy();
    if (!this.#live || this.#ending) return;
    this.#ending = true;
    this.#releaseHeld();
    // Libraries flush by themselves, but with no time limit once the client takes a few bytes.
    if (this.bufferedBytes() === 0) this.#closeFrame(CLOSE_NORMAL, '');
    else this.limitEnd();
    if (this.#paused && this.#live) this.read(true);
  }

  destroy(): void {
    if (this.#closeHeld && !this.#ending) this.#dropClose();
    if (!this.#live) return;
    this.#ending = true;
    this.closingHere = true;
    this.abort();
  }

  // -- what the listener calls ---------------------------------------------------------------------------------

  start(accept: Accept): void {
    this.#live = true;
    this.#handler = accept(this);
  }

  protected get hears(): boolean {
    return this.#live && !this.#ending;
  }

  protected refuseText(): void {
    this.owner.gathering.end();
    if (!this.hears) return;
    this.#refuse(CLOSE_NOT_ACCEPTABLE, { kind: 'protocol', reason: 'a WebSocket text frame' });
  }

  get memory(): ReceiveMemory {
    return this.#handler!.memory;
  }

  announce(gatherer: Gatherer): void {
    this.#handler!.onGathering(gatherer);
  }

  deliver(bytes: Buffer, start: number, end: number): void {
    if (!this.hears) return;
    if (!this.#paused && this.#held === undefined) this.#handler!.onData(bytes, start, end);
    else if (this.owner.mayHold(this.#heldBytes, end - start)) this.#hold(bytes.subarray(start, end));
    else this.#refuse(CLOSE_TRY_AGAIN_LATER, { kind: 'limit', reason: 'sent too much while paused' });
  }

  /** The kernel may have taken everything. */
  protected drained(): void {
    if (!this.#live || this.bufferedBytes() > 0) return;
    if (this.#ending) {
      if (!this.closingHere) this.#closeFrame(CLOSE_NORMAL, '');
      return;
    }
    if (!this.#drainAwaited) return;
    this.#drainAwaited = false;
    this.#handler!.onDrain();
  }

  /**
   * The socket is dead from here on. On TCP, who is paused does not see that the client has closed, and so has time for
   * what came before; so `onClose` waits here for whoever is paused, within a limit.
   */
  protected closed(): void {
    this.#live = false;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const last = this.owner.gathering.takeLast(this);
    const byClient = !this.#ending && !this.owner.destroying;
    if (byClient && last !== undefined) {
      if (!this.#paused && this.#held === undefined) this.#handler!.onData(last, 0, last.length);
      else if (this.owner.mayHold(this.#heldBytes, last.length)) this.#hold(last);
    }
    if (byClient && (this.#paused || this.#held !== undefined)) {
      this.#closeHeld = true;
      this.owner.closeHeld.add(this);
      this.#timer = setTimeout(onHeldTimeout, this.owner.endTimeoutMs, this);
      return;
    }
    this.#ending = true;
    this.#releaseHeld();
    if (this.closingHere || this.owner.destroying) setImmediate(onClosedDue, this);
    else this.notifyClosed();
  }

  notifyClosed(): void {
    this.owner.forget(this);
    this.#handler?.onClose(this.cause);
    this.owner.settle();
  }

  deliverHeld(): void {
    this.#deliveryDue = false;
    const held = this.#held ?? [];
    let next = 0;
    while (next < held.length && !this.#paused && !this.#ending) {
      const chunk = held[next++]!;
      this.#heldBytes -= chunk.length;
      this.owner.heldBytes -= chunk.length;
      this.#handler!.onData(chunk, 0, chunk.length);
    }
    if (this.#ending) return;
    this.#held = next < held.length ? held.slice(next) : undefined;
    if (this.#held === undefined && this.#closeHeld && !this.#paused) this.#dropClose();
  }

  /** Ends the wait for `resume` after the client has closed. */
  #dropClose(): void {
    this.#ending = true;
    this.owner.closeHeld.delete(this);
    this.#releaseHeld();
    clearTimeout(this.#timer);
    this.#timer = undefined;
    setImmediate(onClosedDue, this);
  }

  /** The end has to come within `endTimeoutMs`. */
  protected limitEnd(): void {
    this.#timer ??= setTimeout(onEndTimeout, this.owner.endTimeoutMs, this);
  }

  endTimedOut(): void {
    if (this.pendingBytes > 0) this.cause ??= { kind: 'limit', reason: 'could not flush in time' };
    this.destroy();
  }

  #hold(chunk: Buffer): void {
    this.memory.keep();
    this.#held ??= [];
    this.#held.push(chunk);
    this.#heldBytes += chunk.length;
    this.owner.heldBytes += chunk.length;
  }

  #releaseHeld(): void {
    this.owner.heldBytes -= this.#heldBytes;
    this.#heldBytes = 0;
    this.#held = undefined;
  }

  #refuse(code: number, cause: CloseCause & { readonly reason: string }): void {
    this.cause ??= cause;
    this.#ending = true;
    this.#closeFrame(code, cause.reason);
  }

  #closeFrame(code: number, reason: string): void {
    this.closingHere = true;
    this.endFrame(code, reason);
  }
}

function onDeliveryDue(peer: WsPeer): void {
  peer.deliverHeld();
}

function onHeldTimeout(peer: WsPeer): void {
  peer.destroy();
}

function onEndTimeout(peer: WsPeer): void {
  peer.endTimedOut();
}

function onClosedDue(peer: WsPeer): void {
  peer.notifyClosed();
}
