/** Compares the answer of an archive with a ledger of what was published. */
import type { ArchivedMessage, TimeRange } from '../../../../../src/integrations/archive/archive.js';

/** A crash may lose the messages of this much time. */
export const LOST_MS_MAX = 10_000;

/** A message that the broker has accepted at some date from `fromMs` up to, but not including, `toMs`. Its text is unique. */
export interface Entry extends TimeRange {
  readonly text: string;
}

export interface Answer {
  readonly texts: readonly string[];
  readonly gaps: readonly TimeRange[];
}

/** The text of a message is its payload up to the first space. The rest only gives it a size. */
export function textOf({ payloadBase64 }: Pick<ArchivedMessage, 'payloadBase64'>): string {
  return Buffer.from(payloadBase64, 'base64').toString('latin1').split(' ', 1)[0]!;
}

/** Lists what is wrong with an answer. A message that was accepted within `owed` must be present even if it lies in a gap. */
export function faultsOf(ledger: readonly Entry[], { texts, gaps }: Answer, owed?: TimeRange): string[] {
  const published = new Set(ledger.map(({ text }) => text));
  const found = new Set<string>();
  const faults: string[] = [];
  for (const text of texts) {
    if (found.has(text)) faults.push(`${text} is a duplicate`);
    if (!published.has(text)) faults.push(`${text} was not published`);
    found.add(text);
  }
  for (const { text, fromMs, toMs } of ledger) {
    if (found.has(text)) continue;
    if (!gaps.some(gap => gap.fromMs < toMs && fromMs < gap.toMs))
      faults.push(`${text} is missing outside the gaps`);
    else if (owed !== undefined && fromMs >= owed.fromMs && toMs <= owed.toMs) faults.push(`${text} is lost`);
  }
  return faults;
}
