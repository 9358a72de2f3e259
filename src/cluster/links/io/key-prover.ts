import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto';
import { type ClusterKey, clusterKey } from '../../underlay/io/cluster-key.js';
import { NONCE_BYTES, PROOF_BYTES } from '../frames.js';
import type { Prover } from '../greeting.js';

/**
 * Proves that both ends have the cluster key: each signs both greeting messages, which include the other's fresh nonce.
 * The first key signs and any key verifies, so keys rotate as they do in the underlay (`underlay/io/seal.ts`). The
 * frames after the greeting are neither signed nor encrypted; TLS provides that.
 *
 * Both ends must also have the same realm, with or without keys, because a port may belong to another thread by the
 * time it is dialed.
 */
export class KeyProver implements Prover {
  private keys: readonly ClusterKey[];
  private readonly realm: string;
  /** Stands for a proof where there are no keys. */
  private readonly unproved = Buffer.alloc(PROOF_BYTES);

  /** `keys` are as for {@link clusterKey}. Without keys, any listed host is trusted. Throws SHOAL_CLUSTER_KEY. */
  constructor(keys: readonly string[], realm = '') {
    this.realm = realm;
    this.unproved.write(realm);
    this.keys = keys.map(clusterKey);
  }

  /** Uses new keys for future greetings. If they are invalid, it throws SHOAL_CLUSTER_KEY and keeps the old ones. */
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
