import { describe, expect, it } from 'vitest';
import { lateFindings, linkFindings, oldReleaseFindings } from '../../../src/ops/members/links-doctor.js';
import type { MembersReport } from '../../../src/ops/members/report.js';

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

describe('nodes of a release that passed no messages on', () => {
  it('are reported once they have had time to announce their agents', () => {
    const member = (name: string, agents: string[], sinceMs = 50_000) => ({ name, agents, sinceMs });
    const members = [
      member('a', ['kv', 'links']),
      member('b', ['kv']),
      member('c', ['kv']),
      member('d', ['kv'], 98_000),
      member('e', []),
    ];
    const [found, ...others] = oldReleaseFindings({ report: { ...report, members } as MembersReport });
    expect(found!.what).toContain('b, c run an older release of ShoalMQ. Each is a separate broker');
    expect(others).toEqual([]);
  });
});
