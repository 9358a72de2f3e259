import { describe, expect, it } from 'vitest';
import { planEnding } from '../../../../../src/admin/ops/lag/ending.js';
import { lagFindings } from '../../../../../src/admin/ops/lag/findings.js';
import { lagMetrics } from '../../../../../src/admin/ops/lag/metrics.js';
import { nodeReport } from '../../../../../src/admin/ops/lag/node-report.js';
import { Readings } from '../../../../../src/admin/ops/lag/readings.js';
import type { NodeLag } from '../../../../../src/admin/ops/lag/table.js';
import { MESSAGE_BYTES_MAX } from '../../../../../src/cluster/rpc/service.js';
import type { LagPart } from '../../../../../src/common/clients/lag.js';
import { noFlowCounts } from '../../../../../src/common/contract/bridges.js';

const GROUP = '$share/ingest/fleet/#';
const START_MS = 1_000_000;

/** A cluster whose nodes report what a function says at each time. */
class Site {
  seconds = 0;
  requests = 0;
  missing: string[] = [];
  readonly clock = {
    clusterMs: () => START_MS + this.seconds * 1000,
    monotonicMs: () => this.seconds * 1000,
  };
  readonly readings: Readings;

  constructor(nodesAt: (seconds: number) => Partial<NodeLag>[]) {
    this.readings = new Readings({
      clock: this.clock,
      sleep: async ms => void (this.seconds += Math.floor(ms / 1000)),
      requestAll: async () => {
        this.requests++;
        const nodes = nodesAt(this.seconds).map(one => ({ parts: [], bridges: [], queues: [], ...one }));
        return { responses: nodes.map(value => ({ value })) as never, missing: this.missing, lost: [] };
      },
    });
  }

  async at(seconds: number) {
    this.seconds = seconds;
    return (await this.readings.read()).entries.map(({ lag }) => lag);
  }
}

const waiting = (messages: number, ageSeconds = 0) => ({
  messages,
  bytes: 10 * messages,
  oldestAtMs: START_MS - ageSeconds * 1000,
});
const member = (clientId: string, more: Partial<LagPart> = {}): LagPart => ({
  tenant: 'default',
  group: GROUP,
  clientId,
  ...more,
});
const arrivals = (thread: string, received: number) => member(undefined!, { thread, received });

describe('the table', () => {
  it('adds up clean, stored and offline members, and takes a stored one from its leader, or else from a follower', async () => {
    const site = new Site(() => [
      { parts: [member('stored', { replica: 'follower', waiting: waiting(9, 99) })] },
      { parts: [member('stored', { replica: 'leader', waiting: waiting(5, 20) }), member('idle')] },
      { parts: [member('stored', { replica: 'follower' }), member('clean', { waiting: waiting(2, 1) })] },
      { parts: [member('away', { replica: 'follower', isOffline: true, waiting: waiting(1, 30) })] },
      { parts: [member('clean', { tenant: 'acme' }), { ...arrivals('a/0', 5), group: '$share/left/x' }] },
    ]);
    expect(await site.at(0)).toMatchObject([
      { name: GROUP, messages: 8, bytes: 80, oldestAgeMs: 30_000, connectedMembers: 3, offlineMembers: 1 },
      { name: GROUP, tenant: 'acme', messages: 0, state: 'current', drainMs: 0 },
    ]);
  });

  it("names the broker's own sessions, and counts a queue's jobs once", async () => {
    const own = (name: string, messages: number): LagPart => ({
      tenant: 'default',
      clientId: `$bridge/${name}`,
      replica: 'leader',
      waiting: waiting(messages, messages),
    });
    const worker = { group: '$share/crew/jobs/a' };
    const parts = [
      own('queue/crew', 50),
      own('pg', 40),
      own('cloud', 30),
      own('dead/pg', 99),
      own('births/pg', 99),
      member('w', { ...worker, replica: 'leader' }),
      member('w', { ...worker, waiting: waiting(3) }),
      member('other', { group: '$share/crew/news/#' }),
    ];
    const bridges = [
      { name: 'pg', isSink: true, isConnected: true },
      { name: 'cloud', isSink: false, isConnected: false },
    ];
    const queues = [{ tenant: 'default', name: 'crew', filter: 'jobs/#' }];
    const site = new Site(() => [{ parts }, { bridges, queues }]);
    expect(await site.at(0)).toMatchObject([
      { kind: 'queue', name: 'crew', messages: 50, connectedMembers: 1 },
      { kind: 'sink', name: 'pg', messages: 40, connectedMembers: 1 },
      { kind: 'bridge', name: 'cloud', connectedMembers: 0, offlineMembers: 1 },
      { kind: 'group', name: '$share/crew/news/#' },
    ]);
    expect((await site.readings.read()).entries[0].members).toMatchObject([{ waiting: { messages: 3 } }]);
  });

  it('has the backlog and the rates of a sink without a stored queue', async () => {
    const status = (seconds: number) => ({
      name: 'hook',
      tenant: 'default',
      url: 'http://host',
      state: 'connected',
      durable: false,
      backlog: { messages: 100 + seconds, bytes: 1 },
      oldestAgeMs: 7_000,
      out: { ...noFlowCounts(), forwarded: 4 * seconds },
    });
    const site = new Site(seconds =>
      ['a', 'b'].map(name =>
        nodeReport({ name, nowMs: START_MS + seconds * 1000 }, [], [status(seconds) as never], []),
      ),
    );
    await site.at(0);
    expect(await site.at(10)).toMatchObject([
      {
        kind: 'sink',
        messages: 220,
        oldestAgeMs: 7_000,
        inPerSecond: 10,
        outPerSecond: 8,
        connectedMembers: 1,
      },
    ]);
  });

  it('fits into a call, and loses nothing of a tenant because of the long names of another', () => {
    const long = Array.from({ length: 100 }, (_, at) =>
      member('c', { tenant: 'loud', group: `$share/${at}/${'€'.repeat(20_000)}`, waiting: waiting(at + 1) }),
    );
    const parts = [...long, ...Array.from({ length: 1000 }, (_, at) => member(`quiet-${at}`))];
    const report = nodeReport({ name: 'a', nowMs: 0 }, [{ parts, isCut: false }], [], []);
    expect(Buffer.byteLength(JSON.stringify(report))).toBeLessThan(MESSAGE_BYTES_MAX);
    expect(report.isCut).toBe(true);
    expect(report.parts.filter(({ tenant }) => tenant === 'default')).toHaveLength(1000);
    expect(report.parts.includes(long[99])).toBe(true);
  });
});

describe('the rates', () => {
  it('give the time until a backlog is gone, from the last half minute', async () => {
    const site = new Site(t => [
      {
        parts: [
          arrivals('a/0', 30 * t),
          member('a', { waiting: waiting(t < 60 ? 100 * t : 7200 - 20 * t, 9) }),
        ],
      },
      { parts: [arrivals('b/0', 70 * t)] },
    ]);
    expect(await site.at(1)).toMatchObject([{ inPerSecond: undefined, drainMs: undefined }]);
    expect(await site.at(4)).toMatchObject([{ inPerSecond: 100, outPerSecond: 0, state: 'behind' }]);
    for (let t = 7; t < 100; t += 3) await site.at(t);
    const draining = { inPerSecond: 100, outPerSecond: 120, state: 'shrinking', drainMs: 260_000 };
    expect(await site.at(100)).toMatchObject([draining]);
    expect(await site.at(160)).toMatchObject([{ ...draining, drainMs: 200_000 }]);
  });

  it('do not take a restarted counter or a returning node for traffic', async () => {
    const site = new Site(t => [
      { parts: [member('a'), arrivals('a/0', t < 5 ? 9_000 : t)] },
      { parts: t < 20 ? [] : [arrivals('b/0', 1_000_000)] },
    ]);
    site.missing = ['b'];
    await site.at(0);
    expect(await site.at(10)).toMatchObject([{ inPerSecond: 1 }]);
    site.missing = [];
    expect(await site.at(20)).toMatchObject([{ inPerSecond: undefined }]);
    expect(await site.at(22)).toMatchObject([{ inPerSecond: 1 }]);
  });
});

describe('the findings', () => {
  const findingsOf = (partsAt: (seconds: number) => LagPart[]) =>
    lagFindings(new Site(t => [{ parts: partsAt(t) }]).readings, tenant => tenant === 'suspended');

  it('name a group that is over a minute behind, unless its backlog shrinks', async () => {
    expect(await findingsOf(t => [member('a', { waiting: waiting(100 + t, 50) })])).toEqual([]);
    expect(await findingsOf(t => [member('a', { waiting: waiting(100 - t, 70) })])).toEqual([]);
    expect(await findingsOf(() => [member('a', { group: undefined, waiting: waiting(100, 70) })])).toEqual(
      [],
    );
    expect(await findingsOf(() => [member('a', { tenant: 'suspended', waiting: waiting(1, 70) })])).toEqual(
      [],
    );
    expect(await findingsOf(t => [member('a', { waiting: waiting(100 + t, 70) })])).toEqual([
      {
        severity: 'note',
        what: `The shared group ${GROUP} is 71 s behind with 101 messages, and is not catching up.`,
        remedy: expect.stringContaining(`"shoalmq lag show '${GROUP}'"`),
      },
    ]);
  });

  it('name the command that ends a forgotten group, and stay few', async () => {
    const forgotten = (at: number) =>
      member('a', {
        tenant: 'acme',
        group: `$share/it's/${at}`,
        isOffline: true,
        waiting: waiting(1, 99 - at),
      });
    const found = await findingsOf(() => Array.from({ length: 8 }, (_, at) => forgotten(at)));
    expect(found).toHaveLength(6);
    expect(found[0].remedy).toContain(`"shoalmq lag end '$share/it'\\''s/0' --tenant acme"`);
    expect(found[5].what).toContain('3 further shared groups');
  });

  it('take one reading while no group is behind, and share it for a few seconds', async () => {
    const site = new Site(() => [{ parts: [member('a', { waiting: waiting(3) })] }]);
    for (site.seconds of [0, 3]) await lagFindings(site.readings, () => false);
    expect(site.requests).toBe(1);
  });
});

describe('the metrics', () => {
  function scraper(site: Site, groupsMax: number) {
    const families = lagMetrics(site.readings, site.clock, groupsMax);
    return async (seconds: number) => {
      site.seconds = seconds;
      const [{ values }] = await Promise.all(families.map(one => one.get()));
      return Object.fromEntries(values.map(({ labels, value }) => [labels.name, value]));
    };
  }

  it('have a bounded number of names in ten minutes, whatever groups the clients make', async () => {
    const site = new Site(t => [
      {
        parts: [0, 1, 2, 3, 4].map(at => member('a', { group: `$share/${t}/${at}`, waiting: waiting(1, 9) })),
      },
    ]);
    const scrape = scraper(site, 3);
    const names = new Set<string>();
    for (let t = 0; t < 600; t += 15) {
      const series = await scrape(t);
      expect(Object.values(series).reduce((sum, value) => sum + value)).toBe(5);
      for (const name of Object.keys(series)) names.add(name);
    }
    expect([names.size, site.requests]).toEqual([4, 40]);
    expect(Object.keys(await scrape(600))).toContain('$share/600/0');
  });

  it('give a place to a group that falls behind, and none to a session or a very long name', async () => {
    const site = new Site(t => [
      {
        parts: [
          ...['a', 'b'].map(name => member('m', { group: `$share/${name}/x` })),
          member('m', { group: '$share/z/x', waiting: t > 0 ? waiting(7, 60) : undefined }),
          member('m', { group: `$share/long/${'x'.repeat(300)}`, waiting: waiting(2, 99) }),
          member('device', { group: undefined, waiting: waiting(500, 99) }),
        ],
      },
    ]);
    const scrape = scraper(site, 2);
    expect(await scrape(0)).toEqual({ '$share/a/x': 0, '$share/b/x': 0, '': 2 });
    expect(await scrape(600)).toEqual({ '$share/a/x': 0, '$share/z/x': 7, '': 2 });
  });
});

describe('ending a group', () => {
  const entry = {
    lag: { tenant: 'default', name: GROUP },
    members: ['only', 'mixed'].map(clientId => ({ clientId, isConnected: false })),
  } as never;

  function clientsWith(connected: boolean, calls: string[] = []) {
    const filtersOf = (clientId: string) => (clientId === 'only' ? [GROUP] : [GROUP, 'news']);
    return {
      get: async ({ clientId }) => ({
        clientId,
        connected,
        queuedMessages: 4,
        subscriptions: filtersOf(clientId).map(filter => ({ filter })),
      }),
      unsubscribe: async ({ clientId }) => calls.push(`unsubscribe ${clientId}`),
      endSession: async ({ clientId }) => calls.push(`end ${clientId}`),
    } as never;
  }

  it('unsubscribes all members first, and keeps the sessions that have other subscriptions', async () => {
    const calls: string[] = [];
    const { effects, run } = await planEnding(clientsWith(false, calls), entry, []);
    expect(effects.map(({ what, count }) => `${count} ${what}`).join()).toBe(
      '4 messages,1 sessions,1 subscriptions',
    );
    expect(calls).toEqual([]);
    await run();
    expect(calls).toEqual(['unsubscribe only', 'unsubscribe mixed', 'end only']);
  });

  it('is refused if a member has just connected, or a node is silent', async () => {
    await expect(planEnding(clientsWith(true), entry, [])).rejects.toMatchObject({ kind: 'conflict' });
    await expect(planEnding(clientsWith(false), entry, ['b'])).rejects.toMatchObject({ kind: 'unavailable' });
  });
});
