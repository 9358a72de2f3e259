import { describe, expect, it } from 'vitest';
import { nodeReport } from '../../../../src/admin/ops/tenants/feature.js';
import { configSchema } from '../../../../src/broker/config/schema.js';
import { UsageExchange } from '../../../../src/broker/tenants/exchange.js';
import { changeSettings, NO_SETTINGS, SETTINGS } from '../../../../src/broker/tenants/settings.js';
import { SharedRate } from '../../../../src/broker/tenants/shared-rate.js';
import { cases, randomFor } from '../../../support/seed.js';

describe('a shared rate', () => {
  /** Returns what each thread gets per second after ten seconds. Threads learn of each other 300 ms late. */
  function share(quota: number, wanted: readonly number[]): number[] {
    const buckets = wanted.map(
      () => new SharedRate(quota, { active: 0, throttled: 0, unthrottledUsage: 0 }, 0),
    );
    const history: object[][] = [];
    const got = wanted.map(() => 0);
    for (let tick = 1; tick <= 300; tick++) {
      const nowMs = 100 * tick;
      for (const [at, bucket] of buckets.entries()) {
        const others = (history.at(-3) ?? []).filter((_, other) => other !== at);
        const sum = (field: string) => others.reduce((total, demand) => total + demand[field], 0);
        bucket.share(
          { active: sum('active'), throttled: sum('throttled'), unthrottledUsage: sum('unthrottledUsage') },
          nowMs,
        );
        const amount = bucket.isOverdrawn ? 0 : Math.min(wanted[at] / 10, bucket.tokens + 1);
        bucket.spend(amount, nowMs);
        if (tick > 100) got[at] += amount / 20;
        if ((tick + at) % 10 === 0) bucket.endPeriod(1_000, nowMs);
      }
      history.push(
        buckets.map(({ active, throttled, unthrottledUsage }) => ({ active, throttled, unthrottledUsage })),
      );
    }
    return got;
  }

  it('holds any demand within 20 % of the quota, and serves modest threads in full', () => {
    const random = randomFor('shared rate');
    for (let round = 0; round < cases(20); round++) {
      const count = 1 + random.below(12);
      const wanted = Array.from({ length: count }, () => random.pick([0, 10, 50, 200, 450, 900, 10_000]));
      const got = share(1_000, wanted);
      const total = (rates: number[]) => rates.reduce((sum, rate) => sum + rate);
      const due = Math.min(1_000, total(wanted));
      expect(Math.abs(total(got) - due), `${wanted}`).toBeLessThanOrEqual(0.2 * due);
      for (const [at, rate] of wanted.entries()) if (rate < 1_000 / count) expect(got[at]).toBeCloseTo(rate);
    }
  });
});

describe('the exchange of usage', () => {
  function twoNodes() {
    const told = [new Map(), new Map()];
    const link = { isFull: false, reports: 0 };
    const nodes = [0, 1].map(
      self =>
        new UsageExchange({
          toThread: (thread, rows) => {
            for (const [tenant, figures] of rows) told[self].set(`${thread} ${tenant}`, figures);
          },
          toNode: (host, report) => {
            if (link.isFull) return false;
            link.reports++;
            nodes[host].fromNode(self, JSON.parse(JSON.stringify(report)));
            return true;
          },
        }),
    );
    for (const self of [0, 1]) nodes[self].nodeJoined(1 - self);
    const flush = () => {
      for (const self of [0, 1, 0, 1]) nodes[self].flush();
    };
    const report = (node: number, thread: string, count: number, isFirst = true) => {
      nodes[node].fromThread(thread, { rows: [['acme', [count]]], isFirst }, true);
      flush();
    };
    return { nodes, told, link, flush, report };
  }

  it("tells each thread the connections of other nodes, forgets a restarted thread's, and is silent without changes", () => {
    const { nodes, told, link, flush, report } = twoNodes();
    report(0, 'x', 1);
    report(0, 'y', 2);
    report(1, 'x', 4);
    expect([...told[0], ...told[1]]).toEqual([
      ['x acme', [4]],
      ['y acme', [4]],
      ['x acme', [3]],
    ]);
    nodes[0].fromThread('y', { rows: [], isFirst: true }, true);
    flush();
    expect(told[1].get('x acme')).toEqual([1]);
    const { reports } = link;
    flush();
    expect(link.reports).toBe(reports);
  });

  it('tells a thread the rates of the others of its node, and the subscriptions of its stores', () => {
    const { nodes, told, flush } = twoNodes();
    nodes[0].fromThread('x', { rows: [['acme', [1, 0, 10, 0, 0, 0, 100]]], isFirst: true }, true);
    nodes[0].fromThread('y', { rows: [['acme', [2, 0, 20, 0, 0, 0, 200]]], isFirst: true }, true);
    nodes[0].fromThread('store', { rows: [['acme', [0, 4, 40]]], isFirst: true }, false);
    flush();
    expect(told[0].get('x acme')).toEqual([0, 4, 40, 0, 0, 0, 200]);
  });

  it('recovers from a full link, and from a partition that only one side has noticed', () => {
    const { nodes, link, flush, report } = twoNodes();
    report(0, 'x', 1);
    link.isFull = true;
    report(0, 'x', 2, false);
    link.isFull = false;
    flush();
    expect(nodes[1].ofCluster('acme')).toEqual([2]);
    nodes[1].nodeLeft(0);
    expect(nodes[1].tenants.size).toBe(0);
    nodes[1].nodeJoined(0);
    flush();
    expect(nodes[1].ofCluster('acme')).toEqual([2]);
  });

  it('sends many tenants in several reports', () => {
    const { nodes, link, flush } = twoNodes();
    const rows = Array.from({ length: 200 }, (_, at) => [`${at}`.padEnd(1_000), [1]]);
    nodes[0].fromThread('x', { rows, isFirst: true }, false);
    flush();
    expect([nodes[1].tenants.size, link.reports > 4]).toEqual([200, true]);
  });

  it.each([null, {}, { rows: [['a', [0.5]]] }, { rows: [[1, []]] }])('refuses the report %j', json => {
    expect(nodeReport.safeParse({ isFirst: true, wantsAll: false, ...json }).success).toBe(false);
  });
});

describe('the settings of a tenant', () => {
  it('have the ranges of the configuration', () => {
    const isValid = (limits: object) => configSchema.safeParse({ limits }).success;
    for (const [key, { min, max, choices }] of Object.entries(SETTINGS.limits))
      for (const value of choices ?? [min - 1, min, max, max + 1])
        expect(typeof changeSettings(NO_SETTINGS, { limits: { [key]: value } }) !== 'string', key).toBe(
          isValid({ [key]: value }),
        );
    expect(Object.keys(SETTINGS.features)).toEqual(Object.keys(configSchema.parse({}).features));
  });

  it.each([[], { quota: {} }, { limits: { constructor: 1 } }, { features: { retain: 'no' } }])(
    'refuse %j',
    changes => {
      expect(changeSettings(NO_SETTINGS, changes)).toBeTypeOf('string');
    },
  );
});
