/** Finds the trees of an LMDB data file without its headers. Each page begins with its own number and its transaction. */
import { readSync } from 'node:fs';
import { u32At } from '../../../common/base/bytes.js';
import type { OnProgress } from '../../../common/base/progress.js';

export const PAGE_HEADER_BYTES = 24;
export const NODE_HEADER_BYTES = 8;
export const P_BRANCH = 1;
export const P_LEAF = 2;
export const P_OVERFLOW = 4;
export const P_META = 8;
/** The flag of a node whose value has pages of its own. */
export const F_BIGDATA = 1;

const PAGE_SIZES = [4096, 8192, 16_384, 32_768, 65_536];
/** The pages of older commits have mostly been used again. */
const COMMITS_MAX = 3;
const ROOTS_MAX = 16;
const DEPTH_MAX = 32;

export interface TreeRoot {
  readonly root: number;
  readonly depth: number;
}

export interface Root extends TreeRoot {
  readonly pageBytes: number;
  readonly txnId: number;
}

/** A number beyond 2^53 is rounded. Only damage gives one, and it is still out of all bounds. */
export function u64At(bytes: Uint8Array, at: number): number {
  return u32At(bytes, at) + u32At(bytes, at + 4) * 2 ** 32;
}

/** Returns the page to which a node of a branch page refers. */
export function childOf(page: Buffer, node: number): number {
  return page.readUInt32LE(node) + page.readUInt16LE(node + 4) * 2 ** 32;
}

/**
 * Returns the roots of the newest commits, with the deepest trees first. A commit rewrites the path from the root to each
 * change, so its roots are the pages that it has written and to which none of those refers.
 */
export function findRoots(fd: number, fileBytes: number, onProgress?: OnProgress): Root[] {
  for (const pageBytes of PAGE_SIZES) {
    const pages = new TreePages(fd, pageBytes);
    const byTxn = new Map<number, number[]>();
    for (let number = 2; (number + 1) * pageBytes <= fileBytes; number++) {
      const txnId = pages.read(number)?.txnId;
      if (txnId !== undefined) byTxn.getOrInsert(txnId, []).push(number);
      if (byTxn.size > COMMITS_MAX) byTxn.delete(Math.min(...byTxn.keys()));
      onProgress?.(number * pageBytes, fileBytes);
    }
    const newest = [...byTxn].sort(([one], [other]) => other - one);
    const roots = newest.flatMap(([txnId, numbers]) => {
      const children = new Set(numbers.flatMap(number => pages.read(number)?.children ?? []));
      return numbers
        .filter(number => !children.has(number))
        .map(root => ({ pageBytes, txnId, root, depth: pages.depthOf(root) }));
    });
    if (roots.length > 0) return roots.sort((one, other) => other.depth - one.depth).slice(0, ROOTS_MAX);
  }
  return [];
}

class TreePages {
  private readonly fd: number;
  private readonly page: Buffer;

  constructor(fd: number, pageBytes: number) {
    this.fd = fd;
    this.page = Buffer.alloc(pageBytes);
  }

  /** Returns undefined unless the page is a readable branch or leaf. */
  read(number: number): { txnId: number; children: number[] } | undefined {
    const { page } = this;
    try {
      if (readSync(this.fd, page, 0, page.length, number * page.length) < page.length) return undefined;
      const flags = page.readUInt16LE(18);
      if (u64At(page, 0) !== number || (flags !== P_BRANCH && flags !== P_LEAF)) return undefined;
      const children = Array.from({ length: flags === P_BRANCH ? page.readUInt16LE(20) >> 1 : 0 }, (_, at) =>
        childOf(page, PAGE_HEADER_BYTES + page.readUInt16LE(PAGE_HEADER_BYTES + 2 * at)),
      );
      return { txnId: u64At(page, 8), children };
    } catch {
      // The disk cannot read the page, or a node lies outside it.
      return undefined;
    }
  }

  depthOf(root: number): number {
    let depth = 0;
    for (let number: number | undefined = root; number !== undefined && depth < DEPTH_MAX; depth++)
      number = this.read(number)?.children[0];
    return depth;
  }
}
