import { callerPeer, FRAME_VERSION, HOST_PEER } from '../../common/contract/hosts.js';
import type { Hello, Welcome } from './frames.js';
import { Acceptor, type AcceptorOwner, type ConnectionHandler, type Prover } from './greeting.js';
import type { Link, LinkStream } from './link.js';

/** The time-out for an incoming connection's greeting, and for its host to appear in the host list. */
const GREETING_TICKS = 50;
const PENDING_MAX = 256;
/** The number of mqtt threads that one host may have. */
const SHARDS_MAX = 1024;

/** The part of the link set that incoming links need. */
export interface CallersOwner {
  readonly prover: Prover;
  readonly selfId: number;
  /** This thread's number, as in HELLO. */
  readonly shard: number;
  /** The number of the host with this id; 0 while it is not in the list. */
  numberOf(id: number): number;
  newIncarnation(): number;
  newLink(peer: number, incarnation: number, frameVersion: number): Link;
  onReset(link: Link): void;
  onRefused(reason: string, from: number | undefined): void;
}

/** A thread of another host that has opened a link to this one. */
interface Caller {
  /** The incarnation of this end of the link. */
  incarnation: number;
  link: Link | null;
  /** The sequence number of the greeting that opened the current connection. */
  order: number;
}

/** The links that threads of other nodes open to this one. */
export class Callers implements AcceptorOwner {
  readonly prover: Prover;
  private readonly owner: CallersOwner;
  private readonly byHost = new Map<number, Map<number, Caller>>();
  private readonly pending = new Set<Acceptor>();
  private greetings = 0;

  constructor(owner: CallersOwner) {
    this.owner = owner;
    this.prover = owner.prover;
  }

  accept(connection: LinkStream): ConnectionHandler {
    if (this.pending.size >= PENDING_MAX) {
      const [oldest] = this.pending;
      oldest!.fail('too many connections are waiting for their greeting');
    }
    const acceptor = new Acceptor(this, connection);
    this.pending.add(acceptor);
    return acceptor;
  }

  /** Retries the pending greetings after the host list has changed, because their hosts may be listed now. */
  retry(): void {
    for (const acceptor of [...this.pending]) acceptor.respondToHello();
  }

  greeted(acceptor: Acceptor, hello: Hello): Welcome | null | false {
    const { owner } = this;
    // A thread accepts links only from threads of its own role.
    const isOurs = owner.shard < 0 ? hello.shard === owner.shard : hello.shard >= 0;
    if (hello.to !== owner.selfId || hello.shard >= SHARDS_MAX || !isOurs) return false;
    const number = owner.numberOf(hello.from);
    if (number === 0) return null;
    const callers = this.byHost.getOrInsertComputed(number, () => new Map());
    const caller = callers.getOrInsertComputed(hello.shard, () => ({
      incarnation: owner.newIncarnation(),
      link: null,
      order: 0,
    }));
    acceptor.order = ++this.greetings;
    const received = caller.link?.incarnation === hello.incarnation ? caller.link.incoming.received : 0;
    return {
      frameVersion: FRAME_VERSION,
      incarnation: caller.incarnation,
      received,
      nonce: this.prover.nonce(),
    };
  }

  proved(acceptor: Acceptor, hello: Hello): Link | null {
    this.pending.delete(acceptor);
    const { owner } = this;
    const number = owner.numberOf(hello.from);
    const caller = this.byHost.get(number)?.get(hello.shard);
    if (caller === undefined || caller.order > acceptor.order) {
      acceptor.drop();
      return null;
    }
    const before = caller.link;
    const isSame = before?.incarnation === hello.incarnation;
    if (isSame ? !before.outgoing.has(hello.received) : hello.received > 0) {
      acceptor.drop();
      owner.onRefused('the peer acknowledges data that was never sent', hello.from);
      return null;
    }
    caller.order = acceptor.order;
    if (isSame) return before;
    const peer = owner.shard < 0 ? HOST_PEER + number : callerPeer(number, hello.shard);
    // The link takes the opener's incarnation, against which the next greeting is compared.
    caller.link = owner.newLink(peer, hello.incarnation, Math.min(FRAME_VERSION, hello.frameVersion));
    if (before !== null) {
      before.close();
      owner.onReset(before);
    }
    return caller.link;
  }

  acceptorClosed(acceptor: Acceptor, reason: string): void {
    if (this.pending.delete(acceptor)) this.owner.onRefused(reason, acceptor.hello?.from);
  }

  /** Closes and returns the links of a host that is gone. */
  lose(number: number): Link[] {
    const links: Link[] = [];
    for (const { link } of this.byHost.get(number)?.values() ?? []) if (link !== null) links.push(link);
    this.byHost.delete(number);
    for (const link of links) link.close();
    return links;
  }

  tick(silentTicksMax: number): void {
    for (const acceptor of [...this.pending])
      if (++acceptor.ticks > GREETING_TICKS)
        acceptor.fail(
          acceptor.hello === null ? 'no greeting came in time' : 'no such host became known in time',
        );
    for (const callers of this.byHost.values()) {
      for (const caller of callers.values()) {
        const { link } = caller;
        if (link === null) continue;
        link.tick();
        if (link.silentTicks > silentTicksMax) link.disconnect();
        if (!link.isOverfull) continue;
        link.close();
        caller.link = null;
        caller.incarnation = this.owner.newIncarnation();
        this.owner.onReset(link);
      }
    }
  }

  close(): void {
    for (const acceptor of this.pending) acceptor.drop();
    this.pending.clear();
    for (const number of [...this.byHost.keys()]) this.lose(number);
  }
}
