import { expect, it } from 'vitest';
import { CopyBalance, MESSAGES_MAX } from '../../../../../src/broker/mqtt/delivery/copy-balance.js';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';

const messageAt = (publishedAtMs: number) => Object.assign(new Publication(), { publishedAtMs });

it('a full balance forgets the messages of earlier handovers, and still cancels a new copy', () => {
  const balance = new CopyBalance();
  for (let ms = 0; ms < MESSAGES_MAX; ms++) balance.admitsLive(messageAt(ms), { ids: null });
  balance.close(0);
  balance.open();
  expect(balance.admitsLive(messageAt(MESSAGES_MAX), { ids: null })).toBe(true);
  const isSent = (ms: number) => balance.admitsStored(messageAt(ms), null);
  expect([MESSAGES_MAX, MESSAGES_MAX - 1, 0].map(isSent)).toEqual([false, false, true]);
});
