import { CHAIN_NAMES, type ChainName } from '../../../broker/config/stored-chains.js';

/**
 * Finds the stored chains that the cluster has and this node has not read. The absence of a chain from a copy
 * proves nothing unless the copy is current: the node may be new, or may have lost its disk.
 *
 * A chain stays unknown until the copy is current, even if the node that announced it leaves. A chain that
 * arrives earlier is unknown too, because the users and rules that it needs may still be missing.
 */
export class UnknownChains {
  names: readonly ChainName[] = [];
  /** The chains that the copy had at the start, or when it was last current. */
  private known: readonly ChainName[];

  constructor(saved: readonly ChainName[]) {
    this.known = saved;
  }

  /** Returns true if a further chain has become unknown. */
  update(isCurrent: boolean, inCopy: readonly ChainName[], announced: readonly string[]): boolean {
    const before = this.names;
    if (isCurrent) this.known = inCopy;
    const existing = isCurrent ? inCopy : [...before, ...inCopy, ...announced];
    this.names = CHAIN_NAMES.filter(name => existing.includes(name) && !this.known.includes(name));
    return this.names.length > before.length;
  }
}
