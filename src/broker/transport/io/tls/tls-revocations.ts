/** Finds the connected clients that a new revocation list excludes. OpenSSL consults the lists only in a handshake. */
import type { DetailedPeerCertificate } from 'node:tls';
import type { ClientCertificate } from '../../transport.js';
import { issueOf, revokedIn } from './tls-lifetimes.js';

/** A root is its own issuer, and a client can send further certificates that form a cycle. */
const CHAIN_LENGTH_MAX = 16;

export class Revocations {
  #revoked: ReadonlySet<string> = new Set();
  /** The issuers and serial numbers of each client's certificate and of its authorities. */
  readonly #chains = new WeakMap<ClientCertificate, readonly string[]>();

  /** Takes the revocation lists of a PEM text. */
  replace(lists: string, nowMs: number): void {
    this.#revoked = new Set(revokedIn(lists, nowMs));
  }

  /** Remembers the chain of a client for as long as its certificate is in use. */
  follow(client: ClientCertificate, leaf: Partial<DetailedPeerCertificate>): void {
    const chain: string[] = [];
    let next: typeof leaf | undefined = leaf;
    try {
      while (next?.raw !== undefined && chain.length < CHAIN_LENGTH_MAX) {
        chain.push(issueOf(next.raw));
        next = next.issuerCertificate === next ? undefined : next.issuerCertificate;
      }
    } catch {
      // OpenSSL accepts encodings other than DER, and the chain ends at such a certificate.
    }
    this.#chains.set(client, chain);
  }

  has(client: ClientCertificate): boolean {
    return this.#chains.get(client)?.some(issue => this.#revoked.has(issue)) === true;
  }
}
