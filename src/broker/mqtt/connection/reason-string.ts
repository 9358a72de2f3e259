import { REASON } from '../../codec/codec.js';

/** The most failures that one Reason String lists. A SUBSCRIBE may have thousands of filters. */
const LISTED_MAX = 5;

const REASON_TEXTS = new Map<number, string>([
  [REASON.topicFilterInvalid, 'the filter is malformed, too long or too deep'],
  [REASON.notAuthorized, 'not authorized to subscribe to this filter'],
  [REASON.quotaExceeded, 'too many subscriptions in the session, or members in the group'],
  [REASON.sharedSubscriptionsNotSupported, 'shared subscriptions are not supported'],
  [REASON.wildcardSubscriptionsNotSupported, 'wildcards are not supported'],
  [REASON.subscriptionIdentifiersNotSupported, 'subscription identifiers are not supported'],
]);

/**
 * Returns the Reason String of a SUBACK or UNSUBACK (3.9.2.1.2, 3.11.2.1.2), which covers all of its filters. It lists
 * the refused filters, counted from 1, with their reasons. `reasons` has more exact ones, and warnings for granted filters,
 * by index. Returns undefined if there is nothing to list.
 */
export function explainRefusals(
  reasonCodes: readonly number[],
  reasons?: ReadonlyMap<number, string>,
): string | undefined {
  const listed: string[] = [];
  let refused = 0;
  for (let i = 0; i < reasonCodes.length; i++) {
    if (reasonCodes[i]! < 0x80 && !reasons?.has(i)) continue;
    refused++;
    if (refused > LISTED_MAX) continue;
    const reason = reasons?.get(i) ?? REASON_TEXTS.get(reasonCodes[i]!) ?? 'refused';
    listed.push(reasonCodes.length === 1 ? reason : `filter ${i + 1}: ${reason}`);
  }
  if (refused > LISTED_MAX) listed.push(`and ${refused - LISTED_MAX} more`);
  return refused === 0 ? undefined : listed.join('; ');
}
