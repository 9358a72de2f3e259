/** Lets promtool check the alert rules of docs/deploy, and parse the queries of the Grafana board. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { lacksProgram } from '../../support/requirements.js';

const RULES = resolve('docs/deploy/prometheus-alerts.yaml');

describe.skipIf(lacksProgram('promtool'))('promtool', () => {
  let directory: string | undefined;
  afterAll(() => directory && rmSync(directory, { recursive: true }));

  /** Writes JSON, which is YAML too. */
  function fileOf(contents: object): string {
    directory ??= mkdtempSync(join(tmpdir(), 'shoalmq-rules-'));
    const file = join(directory, 'input.yaml');
    writeFileSync(file, JSON.stringify(contents));
    return file;
  }

  function expectAccepted(...args: string[]): void {
    const { status, stdout, stderr } = spawnSync('promtool', args, { encoding: 'utf8' });
    expect(status, stdout + stderr).toBe(0);
  }

  it('accepts the rules', () => expectAccepted('check', 'rules', RULES));

  it("accepts the board's queries", () => {
    const { panels } = JSON.parse(readFileSync('docs/deploy/grafana-dashboard.json', 'utf8'));
    const rules = panels
      .flatMap(({ targets = [] }) => targets)
      .map(({ expr }, at) => ({ record: `query_${at}`, expr: expr.replaceAll('$__rate_interval', '1m') }));
    expectAccepted('check', 'rules', fileOf({ groups: [{ name: 'board', rules }] }));
  });

  it('expects a backup at the age that is set, and otherwise each night', () => {
    const input_series = [
      ['age_seconds{job="fresh"}', 3600],
      ['age_seconds{job="stopped"}', 200_000],
      ['age_seconds{job="weekly"}', 200_000],
      ['overdue{job="weekly"}', 0],
      ['overdue{job="never"}', 1],
    ].map(([name, value]) => ({ series: `shoalmq_backup_${name}`, values: `${value}+0x20` }));
    const expr = 'count by (job) (ALERTS{alertstate="firing"})';
    const exp_samples = ['never', 'stopped'].map(job => ({ labels: `{job="${job}"}`, value: 1 }));
    const tests = [
      { interval: '1m', input_series, promql_expr_test: [{ expr, eval_time: '18m', exp_samples }] },
    ];
    expectAccepted('test', 'rules', fileOf({ rule_files: [RULES], tests }));
  });

  it('fires the rules whose conditions hold, once for each node', () => {
    const constant = (series: string, value: number) => ({ series, values: `${value}+0x10` });
    const input_series = [
      constant('shoalmq_alarms{instance="a",name="disk",thread="main"}', 1),
      constant('shoalmq_alarms{instance="a",name="disk",thread="mqtt-0"}', 0),
      constant('shoalmq_alarms{instance="a",name="quorum",thread="main"}', 0),
      constant('shoalmq_connections{instance="b",thread="mqtt-0"}', 50),
      constant('shoalmq_connections{instance="b",thread="mqtt-1"}', 45),
      constant('shoalmq_connections_max{instance="b",thread="main"}', 100),
      constant('shoalmq_connections_max{instance="b",thread="mqtt-0"}', 0),
      constant('shoalmq_bridge_connected{instance="a",bridge="down"}', 0),
      constant('shoalmq_bridge_connected{instance="a",bridge="up"}', 1),
      ...['a', 'b'].map(node => constant(`shoalmq_dead_letters_messages{instance="${node}",source="up"}`, 3)),
      ...['idle', 'busy'].map(queue => constant(`shoalmq_queue_oldest_seconds{queue="${queue}"}`, 900)),
      { series: 'shoalmq_queue_acknowledged_total{queue="busy"}', values: '0+1x10' },
      ...Object.entries({ stuck: '500+0x10', draining: '500-10x10' }).flatMap(([name, values]) => [
        constant(`shoalmq_lag_oldest_seconds{kind="group",name="${name}"}`, 900),
        { series: `shoalmq_lag_messages{kind="group",name="${name}"}`, values },
      ]),
      { series: 'shoalmq_archive_dropped_total{instance="a",tenant="flood"}', values: '0+1000x10' },
      constant('shoalmq_archive_dropped_total{instance="b",tenant="earlier"}', 7),
    ];
    const exp_samples = [
      ...['BridgeDown', 'DeadLetters', 'GroupBehind', 'QueueStalled'].map(name => ({
        labels: `{alertname="Shoalmq${name}"}`,
        value: 1,
      })),
      { labels: '{alertname="ShoalmqArchiveDropsMessages",instance="a"}', value: 1 },
      { labels: '{alertname="ShoalmqDiskLow",instance="a"}', value: 1 },
      { labels: '{alertname="ShoalmqConnectionsNearLimit",instance="b"}', value: 1 },
    ];
    const expr = 'count by (alertname, instance) (ALERTS{alertstate="firing"})';
    const tests = [
      { interval: '1m', input_series, promql_expr_test: [{ expr, eval_time: '8m', exp_samples }] },
    ];
    expectAccepted('test', 'rules', fileOf({ rule_files: [RULES], tests }));
  });
});
