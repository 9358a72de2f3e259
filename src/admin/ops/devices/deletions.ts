import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';

/** A prefix of the keys of devices, such as a tenant's or one whole key, and the time until which its connections are forgotten. */
export const deletion = z.tuple([z.string().min(1), z.number()]);
export type Deletion = Data<typeof deletion>;

const BYTES_MAX = 128 * 1024;
const OVERHEAD_BYTES = 64;

/** The deletions that a node has applied. It keeps them for the nodes that were down at the time. */
export class Deletions {
  private readonly byPrefix = new Map<string, number>();

  get all(): Deletion[] {
    return [...this.byPrefix];
  }

  /** Adds deletions, and returns those that were new. Beyond the bound, those of whole tenants are dropped last. */
  add(deletions: readonly Deletion[]): Deletion[] {
    const { byPrefix } = this;
    const added: Deletion[] = [];
    for (const [prefix, untilMs] of deletions) {
      if (untilMs <= (byPrefix.get(prefix) ?? 0)) continue;
      byPrefix.set(prefix, untilMs);
      added.push([prefix, untilMs]);
    }
    const isPartial = ([prefix]: Deletion) => Number(prefix.indexOf('\0') < prefix.length - 1);
    const ranked = this.all.sort((one, other) => isPartial(one) - isPartial(other) || other[1] - one[1]);
    let bytes = 0;
    for (const [prefix] of ranked) {
      bytes += prefix.length + OVERHEAD_BYTES;
      if (bytes > BYTES_MAX) byPrefix.delete(prefix);
    }
    return added;
  }

  /** Drops the deletions whose records have expired anyway, and returns whether there were any. */
  expire(untilMs: number): boolean {
    const expired = this.all.filter(([, atMs]) => atMs <= untilMs);
    for (const [prefix] of expired) this.byPrefix.delete(prefix);
    return expired.length > 0;
  }
}
