/** The sentences about chains that the commands and the dashboard share. */

import { counted } from '../../../common/clients/words.js';
import type { ClientCounts, SubscriptionCounts } from './trial-schemas.js';

export const WITHOUT_CHAIN = {
  login: 'no password is checked, so every client that reaches a listener is admitted',
  rights:
    'the stored rules decide, and a tenant denies the topics that no rule allows only after it has got an allow rule',
} as const;

export function effectText({ connected, disconnected, refused }: Readonly<ClientCounts>): string {
  if (connected === 0) return 'No client is connected now.';
  const others = disconnected - refused;
  const ofAll = `${refused} of ${connected} connected ${connected === 1 ? 'client' : 'clients'} would be refused`;
  return others === 0 ? `${ofAll}.` : `${ofAll}, and ${others} would have to log in again.`;
}

export function rightsEffectText(counts: Readonly<SubscriptionCounts> | undefined): string {
  const general =
    'Queued messages that the rules deny are dropped, also those of absent clients when they return.';
  if (counts === undefined) return general;
  const { checked, denied, queuedMessages, unchecked, publishers = 0 } = counts;
  const sentences = [
    `${denied} of ${counted(checked, 'subscription')} of connected clients would be denied in whole or in part.`,
    unchecked > 0 && `${unchecked} more could not be checked.`,
    publishers > 0 && `${counted(publishers, 'client')} could no longer publish to their last topic.`,
    queuedMessages > 0 && `Their clients have at least ${counted(queuedMessages, 'queued message')}.`,
    general,
  ];
  return sentences.filter(Boolean).join(' ');
}
