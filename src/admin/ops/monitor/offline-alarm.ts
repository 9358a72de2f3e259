import { bytesText } from '../../../common/base/units.js';
import { counted, quote } from '../../../common/clients/words.js';
import { type Eviction, type OfflineReport, shortageText } from '../../../common/contract/shortages.js';
import { clean } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';

const RECENT_MS = 60_000;

/** Phrases the alarm `offline-sessions`: their queues have filled their part of the disk, or some were evicted. */
export class OfflineSessions {
  private full: (NonNullable<OfflineReport['full']> & { readonly atMs: number }) | undefined;
  /** It counts all evictions that have followed each other within a minute. */
  private evicted: (Eviction & { readonly atMs: number }) | undefined;

  note({ full, evicted }: OfflineReport, nowMs: number): void {
    if (full !== undefined) this.full = { ...full, atMs: nowMs };
    if (evicted !== undefined)
      this.evicted = { ...evicted, count: evicted.count + (this.evicted?.count ?? 0), atMs: nowMs };
  }

  problem(nowMs: number): Problem | undefined {
    if (this.full !== undefined && nowMs - this.full.atMs >= RECENT_MS) this.full = undefined;
    if (this.evicted !== undefined && nowMs - this.evicted.atMs >= RECENT_MS) this.evicted = undefined;
    const { full, evicted } = this;
    const parts: (readonly [what: string, remedy: string])[] = [];
    if (full !== undefined)
      parts.push([
        `Sessions that have been offline for over an hour hold ${bytesText(full.usedBytes)} of the ${bytesText(full.bytesMax)} that they may take of the disk. The largest of their queues have stopped growing, and miss new messages.`,
        'Find them with "shoalmq clients list --largest-queues", and end those that you no longer need with "shoalmq clients kick --end-session", or enlarge the disk.',
      ]);
    if (evicted !== undefined) {
      const short = shortageText(evicted.kind);
      parts.push([
        `The node has ended ${counted(evicted.count, 'session')} that had been offline for over seven days, because ${short} ran short. The latest: ${quote(evicted.clientId)} of the tenant ${evicted.tenant}.`,
        evicted.kind === 'time'
          ? 'Let clients that never return use clean sessions. If such clients may return, send them fewer messages.'
          : `If such clients may return, increase ${short}.`,
      ]);
    }
    if (parts.length === 0) return undefined;
    return {
      what: clean(parts.map(([what]) => what).join(' ')),
      remedy: parts.map(([, remedy]) => remedy).join(' '),
    };
  }
}
