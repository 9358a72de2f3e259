import { type Machine, machineLine } from './machine.js';
import { faults, type Measurement } from './measurement.js';
import { type Figure, type Goal, type Row, serverOf, TARGETS, type TargetName } from './scenarios.js';
import { median, metric, spread } from './statistics.js';

/** One figure of one row, judged if it has a goal. Medians and ratios are NaN where nothing was measured. */
export interface Line {
  readonly row: string;
  readonly title: string;
  readonly label: string;
  readonly medians: Readonly<Record<TargetName, number>>;
  /** (max - min) / median of our own values. */
  readonly spread: number;
  readonly toOther: number;
  readonly toMosquitto: number;
  /** The ratio to the better of FlashMQ's two medians. */
  readonly toFlashMq: number;
  readonly toFloor: number;
  /** The value that is compared with the goal: a ratio, or ShoalMQ's median itself. */
  readonly reached: number;
  readonly wanted: string;
  readonly verdict: 'met' | 'missed' | 'open' | 'reported';
  /** Lost, repeated, disordered or refused messages over all of our runs. */
  readonly faults: number;
  readonly failures: readonly string[];
}

function valuesOf(all: readonly Measurement[], row: string, target: TargetName, path: string): number[] {
  const values: number[] = [];
  for (const one of all) {
    if (one.kind !== 'measured' || one.row !== row || one.target !== target) continue;
    const value = metric(one.result, path);
    if (value !== undefined) values.push(value);
  }
  return values;
}

/** Returns the best median among the configurations of another server. */
function bestOf(all: readonly Measurement[], row: Row, server: TargetName, figure: Figure): number {
  const medians = TARGETS.filter(target => serverOf(target) === server)
    .map(target => median(valuesOf(all, row.name, target, figure.metric)))
    .filter(value => !Number.isNaN(value));
  if (medians.length === 0) return Number.NaN;
  return figure.bound === 'at-least' ? Math.max(...medians) : Math.min(...medians);
}

function yardstickOf(all: readonly Measurement[], row: Row, goal: Goal): number {
  switch (goal.against.kind) {
    case 'number':
      return 1;
    case 'target':
      return bestOf(all, row, goal.against.target, goal);
    case 'row':
      return median(valuesOf(all, goal.against.row, 'shoalmq', goal.metric));
  }
}

function wantedText(goal: Goal): string {
  const sign = goal.bound === 'at-least' ? '≥' : '≤';
  switch (goal.against.kind) {
    case 'number':
      return `${sign} ${formatNumber(goal.value)}`;
    case 'target':
      return `${sign} ${goal.value} × ${goal.against.target}`;
    case 'row':
      return `${sign} ${goal.value} × ${goal.against.row}`;
  }
}

function lineOf(all: readonly Measurement[], row: Row, figure: Figure): Line {
  const own = valuesOf(all, row.name, 'shoalmq', figure.metric);
  const medians = Object.fromEntries(
    TARGETS.map(target => [target, median(valuesOf(all, row.name, target, figure.metric))]),
  ) as Line['medians'];
  let ownFaults = 0;
  const failures: string[] = [];
  for (const one of all) {
    if (one.row !== row.name) continue;
    if (one.kind === 'failed') failures.push(`${one.target}: ${one.reason}`);
    else if (one.target === 'shoalmq') ownFaults += faults(one.result);
    else if (faults(one.result) > 0) failures.push(`${one.target}: ${faults(one.result)} faults`);
  }
  return {
    row: row.name,
    title: row.title,
    label: figure.label,
    medians,
    spread: spread(own),
    toOther: medians.shoalmq / medians.other,
    toMosquitto: medians.shoalmq / medians.mosquitto,
    toFlashMq: medians.shoalmq / bestOf(all, row, 'flashmq', figure),
    toFloor: medians.shoalmq / medians.floor,
    reached: medians.shoalmq,
    wanted: '',
    verdict: 'reported',
    faults: ownFaults,
    failures,
  };
}

function judge(all: readonly Measurement[], row: Row, goal: Goal): Line {
  const line = lineOf(all, row, goal);
  const reached = line.medians.shoalmq / yardstickOf(all, row, goal);
  const met = goal.bound === 'at-least' ? reached >= goal.value : reached <= goal.value;
  const verdict = Number.isNaN(reached) ? 'open' : met && line.faults === 0 ? 'met' : 'missed';
  return { ...line, reached, wanted: wantedText(goal), verdict };
}

/** Judges every goal of the rows. A row with an unaccounted message of ours is missed, however fast it was. */
export function judgeAll(rows: readonly Row[], all: readonly Measurement[]): Line[] {
  return rows.flatMap(row => [
    ...row.goals.map(goal => judge(all, row, goal)),
    ...(row.figures ?? []).map(figure => lineOf(all, row, figure)),
  ]);
}

/** Three significant digits below a thousand, thousands separated above; a dash for NaN and infinity. */
export function formatNumber(value: number): string {
  if (!Number.isFinite(value)) return '-';
  if (Math.abs(value) >= 1000) return Math.round(value).toLocaleString('en-US');
  return String(Number(value.toPrecision(3)));
}

interface Column {
  readonly head: string;
  readonly cell: (line: Line) => string;
  readonly isText?: true;
}

const figures = (head: string, of: (line: Line) => number): Column => ({
  head,
  cell: line => formatNumber(of(line)),
});

const COLUMNS: readonly Column[] = [
  { head: 'scenario', cell: line => line.title, isText: true },
  { head: 'unit', cell: line => line.label, isText: true },
  figures('shoalmq', line => line.medians.shoalmq),
  { head: '±', cell: ({ spread }) => (Number.isFinite(spread) ? `${Math.round(spread * 50)}%` : '-') },
  ...TARGETS.slice(1).map(target => figures(target, line => line.medians[target])),
  figures('× other', line => line.toOther),
  figures('× mosquitto', line => line.toMosquitto),
  figures('× best flashmq', line => line.toFlashMq),
  figures('× floor', line => line.toFloor),
  figures('faults', line => line.faults || Number.NaN),
];

const GOAL_COLUMNS: readonly Column[] = [
  { head: 'wanted', cell: line => line.wanted, isText: true },
  { head: 'verdict', cell: line => line.verdict, isText: true },
];

/** Returns the table's columns and cells. A column without any figure is left out. */
function tableOf(lines: readonly Line[], showsGoals: boolean): { columns: Column[]; body: string[][] } {
  const columns = [...COLUMNS, ...(showsGoals ? GOAL_COLUMNS : [])].filter(({ cell }) =>
    lines.some(line => cell(line) !== '-'),
  );
  const shown = showsGoals ? lines : new Map(lines.map(line => [`${line.row} ${line.label}`, line])).values();
  return { columns, body: Array.from(shown, line => columns.map(({ cell }) => cell(line))) };
}

/** Columns padded to the widest cell: `textColumns` to the left, figures to the right. */
export function alignedTable(
  head: readonly string[],
  textColumns: readonly number[],
  body: readonly (readonly string[])[],
): string {
  const widths = head.map((name, column) => Math.max(name.length, ...body.map(row => row[column]!.length)));
  const render = (row: readonly string[]) =>
    row
      .map((cell, column) => {
        return textColumns.includes(column) ? cell.padEnd(widths[column]!) : cell.padStart(widths[column]!);
      })
      .join('  ')
      .trimEnd();
  return [render(head), widths.map(width => '-'.repeat(width)).join('  '), ...body.map(render)].join('\n');
}

function markdownRow(row: readonly string[]): string {
  return `| ${row.join(' | ')} |`;
}

export interface Setting {
  readonly machine: Machine;
  readonly versions: Readonly<Record<string, string>>;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly date: string;
}

function settingLine(setting: Setting): string {
  const versions = Object.entries(setting.versions).map(([name, version]) => `${name} ${version}`);
  return (
    `${setting.date}; ${setting.rounds} rounds alternating, ${setting.seconds} s each after ` +
    `${setting.warmupSeconds} s of warm-up, medians, payloads of 64 bytes unless stated; ${versions.join(', ')}`
  );
}

export function textReport(setting: Setting, lines: readonly Line[], showsGoals: boolean): string {
  const { columns, body } = tableOf(lines, showsGoals);
  const textColumns = columns.flatMap(({ isText }, at) => (isText ? [at] : []));
  const failures = [...new Set(lines.flatMap(line => line.failures.map(f => `${line.row}: ${f}`)))];
  return [
    machineLine(setting.machine),
    settingLine(setting),
    '',
    alignedTable(
      columns.map(({ head }) => head),
      textColumns,
      body,
    ),
    ...failures,
  ].join('\n');
}

export function markdownReport(setting: Setting, lines: readonly Line[], showsGoals: boolean): string {
  const { columns, body } = tableOf(lines, showsGoals);
  return [
    `Machine: ${machineLine(setting.machine)}.`,
    '',
    `Run: ${settingLine(setting)}.`,
    '',
    markdownRow(columns.map(({ head }) => head)),
    markdownRow(columns.map(({ isText }) => (isText ? '---' : '---:'))),
    ...body.map(markdownRow),
    '',
  ].join('\n');
}
