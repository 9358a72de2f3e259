import { bytesText } from '../../../common/base/units.js';
import { counted, quote } from '../../../common/clients/words.js';
import { type OfflineReport, shortageText } from '../../../common/contract/shortages.js';
import { clean } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';
import { shellWord } from './queue-alarms.js';

const RECENT_MS = 60_000;

/** Phrases the alarm `offline-sessions`: they have filled their part of the disk, take a store's time, or were evicted. */
export class OfflineSessions {
  private readonly problems = new Map<keyof OfflineReport, Problem & { readonly atMs: number }>();
  /** The evictions that have followed each other within a minute. */
  private evictions = 0;

  note({ full, evicted, busy }: OfflineReport, atMs: number): void {
    if (full !== undefined)
      this.problems.set('full', {
        atMs,
        what: `Sessions that have been offline for over an hour hold ${bytesText(full.usedBytes)} of the ${bytesText(full.bytesMax)} that they may take of the disk. The largest of their queues have stopped growing, and miss new messages.`,
        remedy:
          'Find them with "shoalmq clients list --largest-queues", and end those that you no longer need with "shoalmq clients kick --end-session" or "shoalmq clients end-abandoned", or enlarge the disk.',
      });
    if (busy !== undefined)
      this.problems.set('busy', {
        atMs,
        what: `The topic ${quote(busy.topic)} of the tenant ${busy.tenant} is slow, because each message is queued for at least ${counted(busy.sessions, 'abandoned session')}, whose clients have been offline for over seven days.`,
        remedy: `If those clients will not return, run "shoalmq clients end-abandoned --tenant ${shellWord(busy.tenant)} ${busy.topic.startsWith('-') ? '-- ' : ''}${shellWord(busy.topic)}", which shows its counts and asks first.`,
      });
    if (evicted === undefined) return;
    this.evictions = evicted.count + (this.problems.has('evicted') ? this.evictions : 0);
    this.problems.set('evicted', {
      atMs,
      what: `The node has ended ${counted(this.evictions, 'session')} that had been offline for over seven days, because ${shortageText(evicted.kind)} ran short. The latest: ${quote(evicted.clientId)} of the tenant ${evicted.tenant}.`,
      remedy: `If such clients may return, increase ${shortageText(evicted.kind)}.`,
    });
  }

  problem(nowMs: number): Problem | undefined {
    for (const [name, { atMs }] of this.problems) if (nowMs - atMs >= RECENT_MS) this.problems.delete(name);
    const joined = (key: 'what' | 'remedy') =>
      clean(Array.from(this.problems.values(), one => one[key]).join(' '));
    return this.problems.size === 0 ? undefined : { what: joined('what'), remedy: joined('remedy') };
  }
}
