import { expect, it } from 'vitest';
import { RecentClaims } from '../../../../src/broker/session-dict/recent-claims.js';

it('a refused claim supersedes no connection, and does not hide the claim before it', () => {
  const claims = new RecentClaims();
  claims.onMissed(0);
  claims.onGranted('pump', 20_000, 1);
  claims.onGranted('pump', 40_000, 2);
  expect(claims.hasNewer('pump', 30_000)).toBe(true);
  claims.onRefused('pump', 40_000);
  expect([claims.hasNewer('pump', 10_000), claims.hasNewer('pump', 30_000)]).toEqual([true, false]);
});
