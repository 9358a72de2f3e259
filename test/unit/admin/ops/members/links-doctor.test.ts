import { describe, expect, it } from 'vitest';
import {
  lateFindings,
  linkFindings,
  oldReleaseFindings,
} from '../../../../../src/admin/ops/members/links-doctor.js';
import type { MembersReport } from '../../../../../src/admin/ops/members/report.js';

const report = { atMs: 100_000 } as MembersReport;

describe('broken links', () => {
  it('are reported once per host, with the threads, the duration and the reason', () => {
    const links = [
      { from: 'mqtt-0', host: 'b', sinceMs: 88_000, why: 'ECONNREFUSED' },
      { from: 'match-0', host: 'b', sinceMs: 40_000, why: 'no answer' },
      { from: 'mqtt-0', host: 'c\u001b[2J', sinceMs: 90_000, why: '' },
    ];
    const found = linkFindings({ report, links });
    expect(found.map(({ what }) => what)).toEqual([
      'Messages for clients of b do not leave this node for 60 s: mqtt-0, match-0 cannot connect to it (ECONNREFUSED, no answer).',
      'Messages for clients of c?[2J do not leave this node for 10 s: mqtt-0 cannot connect to it.',
    ]);
    expect(found[0]!.remedy).toContain('4802');
  });

  it('are no finding while a thread may just be starting', () => {
    const links = [{ from: 'mqtt-0', host: 'b', sinceMs: 98_000, why: 'ECONNREFUSED' }];
    expect(linkFindings({ report, links })).toEqual([]);
  });
});

describe('nodes that are late with confirming subscriptions', () => {
  it('are reported with the delay, and with whether SUBACKs wait for them', () => {
    const found = lateFindings({
      report,
      laggards: [
        { host: 'b', sinceMs: 98_600, isWaitedFor: true },
        { host: 'c', sinceMs: 98_600, isWaitedFor: false },
        { host: 'd', sinceMs: 80_000, isWaitedFor: false },
      ],
    });
    expect(found.map(({ what }) => what)).toEqual([
      'SUBACKs wait for b, which has not confirmed new subscriptions for 1 s.',
      'd has not confirmed new subscriptions for 20 s.',
    ]);
  });
});

describe('nodes of a release that is too old', () => {
  it('are reported with the release to pass through', () => {
    const members = ['0.1.0', '0.12.2', '0.13.0', '0.100.0', '1.1.0'].map((version, at) => ({
      name: `n${at}`,
      version,
    }));
    expect(oldReleaseFindings({ report: { ...report, members } as MembersReport })).toMatchObject([
      {
        what: expect.stringMatching(/: n0, n1\.$/),
        remedy: expect.stringContaining('to release 0.13.0'),
      },
    ]);
  });
});
