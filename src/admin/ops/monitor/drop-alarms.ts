/** Phrases the alarm `drops`, and names the clients for it and for `limit-drops`. */
import { quote } from '../../../common/clients/words.js';
import {
  DROP_TEXTS,
  type DropReason,
  LOSS_REMEDIES,
  type Loss,
  NEW_RULES_REMEDY,
} from '../../../common/contract/drops.js';
import { clean } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';
import { CUMULATIVE_DROPS, limitDropsProblem } from './limit-alarms.js';

/** The messages that were dropped since the start, by reason. */
export type DropCounts = Readonly<Partial<Record<DropReason, number>>>;

/** The reasons for which every counted drop raises an alarm. */
export const LOSS_REASONS = (Object.keys(LOSS_REMEDIES) as DropReason[]).filter(
  one => LOSS_REMEDIES[one] !== null,
);

const RECENT_MS = 60_000;
const NAMED_MAX = 3;
/** The stores report only this end of a session. */
const EXPIRY = {
  text: 'a session with queued messages has expired at limits.sessionExpirySecondsMax',
  remedy: 'Raise limits.sessionExpirySecondsMax if such clients may return.',
};

/** Remembers the reasons for which messages were dropped unasked within the last minute, each with its latest clients. */
export class RecentLosses {
  private counts: DropCounts = {};
  private readonly recent = new Map<
    DropReason,
    { readonly atMs: number; readonly clients: readonly string[] }
  >();

  note({ reason, tenant, clientId }: Loss, nowMs: number): void {
    const clients = new Set([`${quote(clientId)} of the tenant ${tenant}`, ...this.clientsOf(reason)]);
    this.recent.set(reason, { atMs: nowMs, clients: [...clients].slice(0, NAMED_MAX) });
  }

  update(counts: DropCounts, nowMs: number): void {
    // `store_behind` is counted under `store_unavailable`, so only the reports of clients tell the two apart.
    const uncertain = this.recent.has('store_behind') ? 'store_unavailable' : 'store_behind';
    for (const reason of LOSS_REASONS)
      if (reason !== uncertain && (counts[reason] ?? 0) > (this.counts[reason] ?? 0))
        this.recent.set(reason, { atMs: nowMs, clients: this.clientsOf(reason) });
    for (const [reason, { atMs }] of this.recent) if (nowMs - atMs >= RECENT_MS) this.recent.delete(reason);
    this.counts = counts;
  }

  /** Returns the causes and the text of the alarm `limit-drops`. */
  atLimits(): [DropReason[], Problem | undefined] {
    const reasons = CUMULATIVE_DROPS.filter(reason => this.recent.has(reason));
    return [reasons, limitDropsProblem(reasons, reason => this.latestOf(reason))];
  }

  /** Returns the causes and the text of the alarm `drops`. */
  others(): [DropReason[], Problem | undefined] {
    const reasons = [...this.recent.keys()].filter(reason => !CUMULATIVE_DROPS.some(one => one === reason));
    if (reasons.length === 0) return [reasons, undefined];
    const sentences = reasons.map(
      reason => `Reason ${reason}: ${wordsFor(reason).text}.${this.latestOf(reason)}`,
    );
    const what = `Messages were dropped within the last minute. ${sentences.join(' ')}`;
    return [reasons, { what, remedy: reasons.map(reason => wordsFor(reason).remedy).join(' ') }];
  }

  private clientsOf(reason: DropReason): readonly string[] {
    return this.recent.get(reason)?.clients ?? [];
  }

  private latestOf(reason: DropReason): string {
    const clients = this.clientsOf(reason);
    return clients.length === 0 ? '' : clean(` The latest clients: ${clients.join(', ')}.`);
  }
}

function wordsFor(reason: DropReason): typeof EXPIRY {
  if (reason === 'session_gone') return EXPIRY;
  return {
    text: DROP_TEXTS[reason],
    remedy: reason === 'not_authorized' ? NEW_RULES_REMEDY : LOSS_REMEDIES[reason]!,
  };
}
