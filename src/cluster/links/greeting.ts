import { NO_BYTES } from '../../common/base/bytes.js';
import { containErrors } from '../../common/base/connection-error.js';
import {
  framed,
  GREETING_BYTES_MAX,
  type Hello,
  PROOF_BYTES,
  readHello,
  readWelcome,
  type Welcome,
  writeHello,
  writeWelcome,
} from './frames.js';
import type { Link, LinkStream } from './link.js';

/**
 * The side that makes a proof. It is part of the signed data, so one side's proof cannot be replayed as the other's.
 */
const SIDE = { OPENER: 1, ACCEPTOR: 2 } as const;

/** Proves and verifies knowledge of the cluster key, if there is one. */
export interface Prover {
  /** Fresh random bytes, NONCE_BYTES of them (frames.ts). */
  nonce(): Uint8Array;
  /** Returns a proof of {@link PROOF_BYTES} bytes over both messages. */
  prove(side: number, hello: Uint8Array, welcome: Uint8Array): Uint8Array;
  verifies(side: number, hello: Uint8Array, welcome: Uint8Array, proof: Uint8Array): boolean;
}

/** The events of one connection. `io/` never calls them from within a method of the `LinkStream`. */
export interface ConnectionHandler {
  /** `bytes` are valid during the call only. */
  onData(bytes: Buffer, start: number, end: number): void;
  onDrain(): void;
  /** Called once, unless `destroy` was called first. `reason` is for the log. */
  onClose(reason: string): void;
}

/** One end of a connection. It first exchanges the greeting, and then passes frames to its link. */
abstract class Channel implements ConnectionHandler {
  connection: LinkStream | null = null;
  link: Link | null = null;
  /** The number of ticks that the greeting has taken so far. */
  ticks = 0;
  private readonly partial = Buffer.alloc(2 + GREETING_BYTES_MAX);
  private partialBytes = 0;

  onData(bytes: Buffer, start: number, end: number): void {
    let from = start;
    while (this.link === null && this.connection !== null && from < end)
      from = this.collect(bytes, from, end);
    const { link } = this;
    if (link === null || from === end || link.receive(bytes, from, end)) return;
    if (link.connection === this.connection) this.fail('received frames that do not belong to this link');
  }

  /** Buffers the bytes of the current greeting message. Returns the position of the first unused byte. */
  private collect(bytes: Buffer, start: number, end: number): number {
    const { partial } = this;
    const wanted = this.partialBytes < 2 ? 2 : 2 + partial.readUInt16LE(0);
    const more = Math.min(wanted - this.partialBytes, end - start);
    bytes.copy(partial, this.partialBytes, start, start + more);
    this.partialBytes += more;
    if (this.partialBytes < wanted) return start + more;
    if (wanted === 2) {
      if (partial.readUInt16LE(0) > GREETING_BYTES_MAX || partial.readUInt16LE(0) === 0)
        this.fail('received something other than a link greeting');
      return start + more;
    }
    this.partialBytes = 0;
    containErrors(
      () => this.onMessage(Buffer.from(partial.subarray(2, wanted))),
      reason => this.fail(reason),
    );
    return start + more;
  }

  onDrain(): void {
    this.link?.onDrain();
  }

  /** Closes the connection and notifies the owner. */
  fail(reason: string): void {
    const { connection } = this;
    if (connection === null) return;
    connection.destroy();
    this.onClose(reason);
  }

  /** Closes the connection without notifying the owner. */
  drop(): void {
    this.connection?.destroy();
    this.connection = null;
    this.link = null;
  }

  onClose(reason: string): void {
    const { connection, link } = this;
    if (connection === null) return;
    this.connection = null;
    if (link?.connection === connection) link.detach();
    this.closed(reason);
  }

  protected abstract closed(reason: string): void;
  protected abstract onMessage(message: Buffer): void;
}

/** The part of the link set that an {@link Opener} needs. */
export interface OpenerOwner {
  readonly prover: Prover;
  /** Called with a verified WELCOME. Returns the link that continues on this connection, or null. */
  welcomed(opener: Opener, welcome: Welcome): Link | null;
  openerClosed(opener: Opener, reason: string): void;
}

export class Opener extends Channel {
  /** The number of the host to which the connection leads. */
  readonly host: number;
  private readonly owner: OpenerOwner;
  private readonly hello: Buffer;
  private readonly received: number;

  constructor(owner: OpenerOwner, host: number, hello: Omit<Hello, 'nonce'>) {
    super();
    this.owner = owner;
    this.host = host;
    this.received = hello.received;
    this.hello = writeHello({ ...hello, nonce: owner.prover.nonce() });
  }

  /** Sends HELLO once the connection is established. */
  onOpen(): void {
    this.connection?.write(framed(this.hello));
  }

  protected onMessage(message: Buffer): void {
    const { owner, hello } = this;
    const signed = message.subarray(0, Math.max(0, message.length - PROOF_BYTES));
    const welcome = readWelcome(signed);
    if (welcome === undefined) return this.fail('received something other than a link greeting');
    if (!owner.prover.verifies(SIDE.ACCEPTOR, hello, signed, message.subarray(signed.length)))
      return this.fail('it does not have the key of the cluster');
    const link = owner.welcomed(this, welcome);
    if (link === null || this.connection === null) return;
    this.connection.write(framed(owner.prover.prove(SIDE.OPENER, hello, signed)));
    this.link = link;
    link.attach(this.connection, welcome.received, this.received);
  }

  protected closed(reason: string): void {
    this.owner.openerClosed(this, reason);
  }
}

export interface AcceptorOwner {
  readonly prover: Prover;
  /** Returns the WELCOME for a HELLO: null while its host is not listed, or false if it is meant for another thread. */
  greeted(acceptor: Acceptor, hello: Hello): Welcome | null | false;
  /** Called when the opener's proof is valid. Returns the link that continues on this connection, or null. */
  proved(acceptor: Acceptor, hello: Hello): Link | null;
  acceptorClosed(acceptor: Acceptor, reason: string): void;
}

export class Acceptor extends Channel {
  /** The sequence number of this greeting among all that the thread has received. */
  order = 0;
  /** The received position that this end announced in its WELCOME. */
  announced = 0;
  hello: Hello | null = null;
  private readonly owner: AcceptorOwner;
  private signed: Buffer = NO_BYTES;
  private response: Buffer = NO_BYTES;

  constructor(owner: AcceptorOwner, connection: LinkStream) {
    super();
    this.owner = owner;
    this.connection = connection;
  }

  protected onMessage(message: Buffer): void {
    if (this.hello === null) {
      const hello = readHello(message);
      if (hello === undefined) return this.fail('received something other than a link greeting');
      this.hello = hello;
      this.signed = message;
      return this.respondToHello();
    }
    if (this.response.length === 0) return this.fail('received something other than a link greeting');
    const { owner, connection, hello } = this;
    if (!owner.prover.verifies(SIDE.OPENER, this.signed, this.response, message))
      return this.fail('it does not have the key of the cluster');
    const link = owner.proved(this, hello);
    if (link === null || connection === null) return;
    this.link = link;
    link.attach(connection, hello.received, this.announced);
  }

  /** Answers the HELLO if its host is known. It is called again whenever the host list changes. */
  respondToHello(): void {
    const { owner, hello } = this;
    if (hello === null || this.response.length > 0) return;
    const welcome = owner.greeted(this, hello);
    if (welcome === false) return this.fail('the greeting is meant for another host or kind of thread');
    if (welcome === null) return;
    this.announced = welcome.received;
    this.response = writeWelcome(welcome);
    const proof = owner.prover.prove(SIDE.ACCEPTOR, this.signed, this.response);
    this.connection?.write(framed(this.response, proof));
  }

  protected closed(reason: string): void {
    this.owner.acceptorClosed(this, reason);
  }
}
