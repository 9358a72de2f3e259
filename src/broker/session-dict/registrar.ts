import { renewedMap } from '../../common/base/renewed-map.js';
import { mayTake, type Owner, prevails, UNCHECKED } from '../../common/contract/owner.js';
import type { InboundLink } from './links.js';
import { type ClaimMessage, type DictMessage, MESSAGE } from './messages.js';

/** Identifies a connection on some host. */
interface Claimant {
  readonly inbound: InboundLink;
  readonly claim: number;
}

/** The registrar's state for one client id. */
class Registration {
  owner: InboundLink | null = null;
  claim = 0;
  sinceMs = 0;
  user: Owner = UNCHECKED;
  /** True while the owner waits for GRANTED. */
  awaitsGrant = false;
  /** The number of CLOSE messages that have not been answered. */
  pendingCloses = 0;
}

interface Close {
  readonly key: string;
  readonly entry: Registration;
  readonly inbound: InboundLink;
  readonly claim: number;
}

/**
 * Records which host has the connection of each client id for which this host is the registrar. The youngest connection
 * wins: all others are sent CLOSE, and the youngest is granted when they have ended. The exception is a connection that
 * may not take the id from another user (contract/owner.ts): it is sent REFUSED, or CLOSE if it is open already. Owners
 * choose the registrar, so this class does not need the membership view.
 */
export class Registrar {
  private entries = new Map<string, Registration>();
  private readonly closes = new Map<number, Close>();
  private readonly send: (host: number, message: DictMessage) => void;
  private lastClose = 0;
  private added = 0;
  /** The position of the sweep, which runs once after a link has closed. */
  private cursor: Iterator<[string, Registration]> | undefined;

  /** `send` delivers a message to the host of a connection, which may be this host. */
  constructor(send: (host: number, message: DictMessage) => void) {
    this.send = send;
  }

  counts(): Readonly<Record<string, number>> {
    return { registrations: this.entries.size, closes: this.closes.size };
  }

  /** Returns whether a client id has a connection on any host. */
  isOwned(key: string): boolean {
    return this.entries.get(key)?.owner?.isClosed === false;
  }

  /** Handles CLAIM, REGISTER or RELEASE from an owner. Returns false if the id stays with another user. */
  onOwnerMessage(inbound: InboundLink, message: ClaimMessage): boolean {
    const { kind, key, claim } = message;
    const known = this.entries.get(key);
    if (kind === MESSAGE.RELEASE && known === undefined) return true;
    const entry = known ?? this.add(key);
    let isAllowed = true;
    if (kind <= MESSAGE.REGISTER) isAllowed = this.claim(entry, inbound, message);
    else if (entry.owner === inbound && entry.claim <= claim) {
      entry.owner = null;
      entry.awaitsGrant = false;
    }
    this.settle(key, entry);
    return isAllowed;
  }

  private add(key: string): Registration {
    const entry = new Registration();
    if (this.cursor === undefined) this.entries = renewedMap(this.entries, ++this.added);
    this.entries.set(key, entry);
    return entry;
  }

  private claim(entry: Registration, inbound: InboundLink, message: ClaimMessage): boolean {
    const { key, claim, sinceMs, user = UNCHECKED } = message;
    const isNew = message.kind === MESSAGE.CLAIM;
    const owner = liveOwnerOf(entry);
    if (owner !== null && owner !== inbound) {
      const isAllowed = mayTake(user, entry.user);
      if (isNew && !isAllowed) {
        this.send(inbound.host, { kind: MESSAGE.REFUSED, key, claim, user: entry.user });
        return false;
      }
      if (!prevails(user, entry.user, sinceMs >= entry.sinceMs)) {
        this.close(key, entry, { inbound, claim });
        return isAllowed;
      }
      this.close(key, entry, { inbound: owner, claim: entry.claim });
    }
    entry.owner = inbound;
    entry.claim = claim;
    entry.sinceMs = sinceMs;
    entry.user = user;
    entry.awaitsGrant = isNew;
    return true;
  }

  private close(key: string, entry: Registration, { inbound, claim }: Claimant): void {
    if (inbound.isClosed) return;
    const closeId = ++this.lastClose;
    entry.pendingCloses++;
    this.closes.set(closeId, { key, entry, inbound, claim });
    this.send(inbound.host, { kind: MESSAGE.CLOSE, key, claim, closeId });
  }

  /** Handles CLOSED, the response to a CLOSE. */
  onClosed(closeId: number): void {
    const close = this.closes.get(closeId);
    if (close === undefined) return;
    const { key, entry, inbound, claim } = close;
    this.closes.delete(closeId);
    entry.pendingCloses--;
    if (entry.owner === inbound && entry.claim <= claim) entry.owner = null;
    this.settle(key, entry);
  }

  private settle(key: string, entry: Registration): void {
    if (entry.pendingCloses > 0) return;
    const owner = liveOwnerOf(entry);
    if (owner === null) {
      entry.owner = null;
      this.entries.delete(key);
    } else if (entry.awaitsGrant) {
      entry.awaitsGrant = false;
      this.send(owner.host, { kind: MESSAGE.GRANTED, claim: entry.claim });
    }
  }

  /** Stops waiting for CLOSED messages from a link that has closed. */
  onInboundClosed(inbound: InboundLink): void {
    for (const [closeId, close] of this.closes) if (close.inbound === inbound) this.onClosed(closeId);
    this.cursor = this.entries.entries();
  }

  /** Resends the unanswered CLOSE messages for a host, because they may have been lost with its link. */
  resendCloses(host: number): void {
    for (const [closeId, { key, inbound, claim }] of this.closes)
      if (inbound.host === host) this.send(host, { kind: MESSAGE.CLOSE, key, claim, closeId });
  }

  /** Checks up to `count` entries and removes those of closed links. Returns true when none is left to check. */
  sweep(count: number): boolean {
    if (this.cursor === undefined) return true;
    for (let left = count; left > 0; left--) {
      const { done, value } = this.cursor.next();
      if (done === true) {
        this.cursor = undefined;
        return true;
      }
      const [key, entry] = value;
      this.settle(key, entry);
    }
    return false;
  }
}

function liveOwnerOf({ owner }: Registration): InboundLink | null {
  return owner?.isClosed === false ? owner : null;
}
