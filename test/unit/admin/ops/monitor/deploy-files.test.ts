/** Holds the Grafana board and the Prometheus rules of docs/deploy to the metrics that a node serves. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { ALARM_NAMES } from '../../../../../src/admin/ops/monitor/alarms.js';
import { METRICS } from '../../../../../src/common/base/metrics.js';

const RULES = parse(readFileSync('docs/deploy/prometheus-alerts.yaml', 'utf8')).groups.flatMap(
  ({ rules }) => rules,
);
const BOARD = JSON.parse(readFileSync('docs/deploy/grafana-dashboard.json', 'utf8'));
/** test/names.test.ts holds this page to the code. */
const NAMES = new Set(readFileSync('docs/metrics.md', 'utf8').match(/shoalmq_\w+/g));
const TARGET_LABELS = ['job', 'instance', 'thread'];

const EXPRESSIONS: string[] = [
  ...RULES.map(({ expr }) => expr),
  ...BOARD.panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr)),
  ...BOARD.templating.list.map(({ query }) => query),
];

function* faultsOf(expression: string): Iterable<string> {
  for (const [, series, selector = ''] of expression.matchAll(/(shoalmq_\w+)(?:\{(.*?)\})?/g)) {
    const name = series.replace(/_bucket$/, '');
    const family = METRICS.find(one => one.name === name);
    if (!NAMES.has(name) || (family?.type === 'histogram') !== (name !== series)) yield series;
    if (name.endsWith('_total') && !/(rate|increase)\(/.test(expression)) yield `${name} without a rate`;
    for (const [, label, value] of family ? selector.matchAll(/(\w+)!?=~?"(.*?)"/g) : []) {
      const isKnown = family!.labels.some(one => one.name === label && one.values.includes(value));
      if (!isKnown && !TARGET_LABELS.includes(label)) yield `${name}{${label}="${value}"}`;
    }
  }
}

it('the board and the rules use only metrics and label values that exist', () => {
  expect(EXPRESSIONS.flatMap(expression => [...faultsOf(expression)])).toEqual([]);
  expect([...faultsOf('shoalmq_none + shoalmq_alarms{name="none"} + shoalmq_flush_seconds')]).toHaveLength(3);
});

it('each alarm has a rule', () => {
  expect(ALARM_NAMES.filter(name => !RULES.some(({ expr }) => expr.includes(`name="${name}"`)))).toEqual([]);
});
