import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { type ClusterKey, clusterKey } from '../../underlay/io/cluster-key.js';
import { NONCE_BYTES, PROOF_BYTES } from '../frames.js';
import type { Prover } from '../greeting.js';

/**
 * Shows that both ends have the cluster's key: each signs all that both have said, with the other's fresh nonce in it.
 * The first key signs, every key is taken, so keys are exchanged as those of the underlay are (`underlay/io/seal.ts`).
 * What follows the greeting is neither signed nor secret: that is what TLS is for.
 *
 * Both have to be of the same realm as well, with keys or without: a port may belong to another thread by the time it is called.
 */
export class KeyProver implements Prover {
  private keys: readonly ClusterKey[];
  private readonly realm: string;
  /** Stands for a proof where there are no keys. */
  private readonly unproved = Buffer.alloc(PROOF_BYTES);

  /** `keys` as in {@link clusterKey}; none: whoever is in the list of hosts is believed. Throws SHOAL_CLUSTER_KEY. */
  constructor(keys: readonly string[], realm = '') {
    this.realm = realm;
    this.unproved.write(realm);
    this.keys = keys.map(clusterKey);
  }

  /** For greetings from now on. Throws SHOAL_CLUSTER_KEY, and keeps those that it had. */
  renew(keys: readonly string[]): void {
    this.keys = keys.map(clusterKey);
  }

  nonce(): Uint8Array {
    return randomBytes(NONCE_BYTES);
  }

  prove(side: number, hello: Uint8Array, welcome: Uint8Array): Uint8Array {
    const [key] = this.keys;
    return key === undefined ? this.unproved : sign(key, this.realm, side, hello, welcome);
  }

  verifies(side: number, hello: Uint8Array, welcome: Uint8Array, proof: Uint8Array): boolean {
    if (proof.length !== PROOF_BYTES) return false;
    if (this.keys.length === 0) return this.unproved.equals(proof);
    return this.keys.some(key => timingSafeEqual(sign(key, this.realm, side, hello, welcome), proof));
  }
}

function sign(key: ClusterKey, realm: string, side: number, hello: Uint8Array, welcome: Uint8Array): Buffer {
  const hmac = createHmac('sha256', key.cipher).update(`shoalmq link 1${realm} ${side} ${hello.length} `);
  return hmac.update(hello).update(welcome).digest();
}
