/**
 * The keys that seal a listener's session tickets (RFC 8446, section 4.6.1; RFC 5077). They are derived from secrets
 * that all threads and nodes share, and from the listener's scope, so a ticket opens only under the rules that issued it.
 *
 * A ticket holds the verdict on the client's certificate, and a renewed ticket would hold it for a new lifetime. A ticket
 * with a deadline is therefore never renewed. The deadline is random, so that a fleet's sessions do not end together.
 */
import { hkdfSync, randomBytes, randomFillSync, randomInt } from 'node:crypto';

/** A client may use a ticket for this long. */
export const TICKET_SECONDS = 3 * 24 * 3600;

/** The secrets of one thread. All of its listeners read the same object. */
export interface TicketSecrets {
  /** The first secret seals new tickets, and all open them. A change replaces the array. */
  all: readonly Uint8Array[];
}

/** OpenSSL's context as Node's internals present it. */
export interface NativeContext {
  enableTicketKeyCallback?(): void;
  onticketkeycallback?: TicketKeys['select'];
}

interface Key {
  readonly name: Buffer;
  readonly hmac: Buffer;
  readonly aes: Buffer;
}

/** The results of OpenSSL's ticket key callback. */
const [UNKNOWN, USE, USE_AND_RENEW] = [0, 1, 2];
const PART_BYTES = 16;
/** A ticket's key name, which its HMAC covers, is the id of the key and then the deadline, if there is one. */
const [ID_BYTES, DEADLINE_BYTES] = [10, 6];
const TICKET_MS = TICKET_SECONDS * 1000;

export class TicketKeys {
  readonly #secrets: TicketSecrets;
  readonly #scope: Buffer;
  readonly #hasDeadlines: boolean;
  readonly #iv = Buffer.alloc(PART_BYTES);
  #derivedFrom: readonly Uint8Array[] = [];
  #keys: readonly Key[] = [];

  constructor(secrets: TicketSecrets, scope: Buffer, hasDeadlines: boolean) {
    this.#secrets = secrets;
    this.#scope = scope;
    this.#hasDeadlines = hasDeadlines;
  }

  /** Returns the sealing key in the form of `tls.Server.setTicketKeys`, which knows no older keys. */
  sealingKey(): Buffer {
    // OpenSSL renews every ticket of such a key and knows no deadline, so a key that is not used again prevents resumption.
    if (this.#hasDeadlines) return randomBytes(3 * PART_BYTES);
    const { name, hmac, aes } = this.#current()[0]!;
    return Buffer.concat([name, hmac, aes]);
  }

  /** Makes a context ask for the key of each ticket. Returns false if this Node.js cannot do that. */
  install(context: NativeContext | undefined): boolean {
    if (typeof context?.enableTicketKeyCallback !== 'function') return false;
    context.onticketkeycallback = this.select;
    context.enableTicketKeyCallback();
    return true;
  }

  /** Answers OpenSSL with a result, the two keys and, for a new ticket, its key name and IV. */
  readonly select = (name: Buffer, _iv: Buffer, isSealing: boolean): (number | Buffer)[] => {
    const keys = this.#current();
    const first = keys[0]!;
    if (isSealing) return [USE, first.hmac, first.aes, this.#nameOf(first), randomFillSync(this.#iv)];
    const key = keys.find(one => one.name.compare(name, 0, ID_BYTES, 0, ID_BYTES) === 0);
    const hasExpired = this.#hasDeadlines && name.readUIntBE(ID_BYTES, DEADLINE_BYTES) <= Date.now();
    // Node demands keys even with UNKNOWN, after which OpenSSL makes a full handshake.
    if (key === undefined || hasExpired) return [UNKNOWN, first.hmac, first.aes];
    return [key === first || this.#hasDeadlines ? USE : USE_AND_RENEW, key.hmac, key.aes];
  };

  #nameOf(key: Key): Buffer {
    if (!this.#hasDeadlines) return key.name;
    const name = Buffer.from(key.name);
    name.writeUIntBE(Date.now() + randomInt(TICKET_MS / 2, TICKET_MS), ID_BYTES, DEADLINE_BYTES);
    return name;
  }

  #current(): readonly Key[] {
    const { all } = this.#secrets;
    if (all === this.#derivedFrom) return this.#keys;
    this.#derivedFrom = all;
    this.#keys = all.map(secret => {
      const bytes = hkdfSync('sha256', secret, this.#scope, 'shoalmq session ticket', 3 * PART_BYTES);
      const part = (index: number) => Buffer.from(bytes, index * PART_BYTES, PART_BYTES);
      return { name: part(0), hmac: part(1), aes: part(2) };
    });
    return this.#keys;
  }
}
