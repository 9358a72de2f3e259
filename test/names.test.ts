import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { expect, it } from 'vitest';
import { routeTable } from '../src/admin/api/table.js';
import { type CollectedMetric, collectFamilies } from '../src/admin/control/metrics.js';
import { archiveMetrics } from '../src/admin/ops/archive/metrics.js';
import { backupMetrics } from '../src/admin/ops/backups/last-backup.js';
import { bridgeMetrics } from '../src/admin/ops/bridges/metrics.js';
import { clockMetrics } from '../src/admin/ops/clock/feature.js';
import { deadLetterMetrics } from '../src/admin/ops/dead-letters/metrics.js';
import { lagMetrics } from '../src/admin/ops/lag/metrics.js';
import { clusterMetrics } from '../src/admin/ops/members/metrics.js';
import { overlayMetrics, rpcMetrics } from '../src/admin/ops/members/rpc-metrics.js';
import { SysTopics } from '../src/admin/ops/monitor/sys-topics.js';
import { overdueMetrics } from '../src/admin/ops/overdue/metrics.js';
import { queueMetrics } from '../src/admin/ops/queues/metrics.js';
import { requestMetrics } from '../src/admin/ops/requests/metrics.js';
import { kvMetrics } from '../src/admin/ops/storage/metrics.js';
import { tenantMetrics } from '../src/admin/ops/tenants/metrics.js';
import { listedRows } from '../src/broker/config/keys.js';
import { ByteReader } from '../src/common/base/bytes.js';
import { ERRORS } from '../src/common/base/errors.js';
import { CounterBlock } from '../src/common/base/metrics.js';
import { Message, readMessage } from '../src/common/contract/message.js';
import { readPublishTenant } from '../src/common/contract/shard.js';
import { commandLine } from '../src/program/cli/command-line.js';
import { listenerMetrics } from '../src/program/node/metrics/listeners.js';
import { releaseMetric } from '../src/program/node/metrics/server.js';
import { configReference, paragraphsOf } from './support/config-reference.js';
import { parseSource, type SyntaxNode } from './support/tidy/source-tree.js';

/**
 * Holds docs/commands.md, docs/configuration.md and docs/metrics.md to the names that others program against. One that is missing
 * now breaks somebody's program.
 */

const PAGE = new URL('../docs/commands.md', import.meta.url);
const DIFFERS = `A name that went breaks somebody's program. For new ones, update the pages:
npx vitest run --config test/vitest.config.ts test/names.test.ts -u
`;
/** The page abbreviates these options of the commands that ask a node. */
const NODE_OPTIONS = '-c|--config -s|--set --url --token-file';
const LINE_MAX = 120;
/** These metrics describe mechanisms, and are listed in docs/internals/metrics.md. */
const INTERNAL_METRIC =
  /^shoalmq_(ring_|overlay_|rpc_|match_|link_(frames|connects)|kv_(appl|frames|relay)|kernel_thread|commit_operations|shard_hops|socket_writes|moving_|leaving_|cluster_(probe|indirect|suspicions|refutations|rumours|joins|map_|packet|oversize|incarnation|streams|heals))/;
/** Whatever is asked of it only when somebody looks. */
const NOBODY = { machine: {}, driver: {} } as never;

function filled(names: Iterable<string>): string {
  const lines = [''];
  for (const name of names) {
    const longer = `${lines.at(-1)} ${name}`.trimStart();
    if (longer.length <= LINE_MAX) lines[lines.length - 1] = longer;
    else lines.push(name);
  }
  return lines.join('\n');
}

function commands(command: Command, above = ''): string[] {
  const path = `${above}${command.name()}`;
  const help = command.createHelp();
  const places = command.registeredArguments.map(one =>
    one.required ? `<${one.name()}>` : `[${one.name()}]`,
  );
  const flags = help
    .visibleOptions(command)
    .map(({ flags: text }) => text.replace(/, /, '|').replace(/ .*/, ''))
    .filter(flag => flag !== '-h|--help');
  const below = help.visibleCommands(command).filter(one => one.name() !== 'help');
  const words = [...places, ...flags]
    .join(' ')
    .replace(`${NODE_OPTIONS} --tenant --json`, 'COMMON')
    .replace(NODE_OPTIONS, 'NODE');
  const own = words === '' && below.length > 0 ? [] : [filled(`${path} ${words}`.trim().split(' '))];
  return [...own, ...below.flatMap(one => commands(one, command.parent ? `${path} ` : ''))];
}

function members(...paths: string[]): string {
  const lines: string[] = [];
  for (const { tree } of paths.map(path => parseSource(path, readFileSync(path, 'utf8')))) {
    for (const { declaration } of tree.body as { declaration?: SyntaxNode }[]) {
      if (declaration?.type !== 'TSInterfaceDeclaration') continue;
      const { id, body } = declaration as unknown as { id: { name: string }; body: { body: Member[] } };
      const names = body.body.map(({ key, optional }) => `${key.name}${optional ? '?' : ''}`);
      lines.push(filled([`${id.name}:`, ...names]));
    }
  }
  return lines.join('\n');
}

interface Member {
  readonly key: { readonly name: string };
  readonly optional: boolean;
}

function metrics(areInternal: boolean): string {
  const item = ({ name, labelNames, help }: CollectedMetric) =>
    `- \`${name}${labelNames.length > 0 ? `{${labelNames.join(',')}}` : ''}\`: ${help.replace(/"([^"]+)"/g, '`$1`').replace(', by tenant', '')}`;
  const sections = {
    Node: [releaseMetric(), ...collectFamilies(NOBODY)],
    Listeners: listenerMetrics(NOBODY, NOBODY),
    Tenants: tenantMetrics(NOBODY, { watch() {} } as never, 0),
    Lag: lagMetrics(NOBODY, NOBODY, 0),
    Queues: queueMetrics(NOBODY),
    Archive: archiveMetrics(NOBODY),
    'Bridges and sinks': bridgeMetrics(NOBODY),
    'Dead letters': deadLetterMetrics(NOBODY),
    Backups: backupMetrics(NOBODY, NOBODY),
    Clock: clockMetrics(NOBODY),
    'Requests to devices': requestMetrics(NOBODY),
    'Overdue devices': overdueMetrics(NOBODY),
    Cluster: [clusterMetrics, overlayMetrics, rpcMetrics, kvMetrics].flatMap(families => families(NOBODY)),
  };
  return Object.entries(sections)
    .map(([title, all]) => ({
      title,
      own: all.filter(({ name }) => INTERNAL_METRIC.test(name) === areInternal),
    }))
    .filter(({ own }) => own.length > 0)
    .map(({ title, own }) => `## ${title}\n\n${own.map(item).join('\n')}`)
    .join('\n\n');
}

async function routes(): Promise<string> {
  const all = (await routeTable({ context: { use: () => NOBODY } } as never)).filter(
    ({ path }) => !path.startsWith('/groups/'),
  );
  const methods = new Map(['/metrics', '/healthz', '/readyz'].map(path => [path, ['GET']]));
  for (const { method, path } of all) methods.set(path, [...(methods.get(path) ?? []), method]);
  return [...methods].map(([path, names]) => `${names.join('|')} ${path}`).join('\n');
}

function sysTopics(): string {
  const topics: string[] = [];
  new SysTopics('', 0).publish([new CounterBlock()], 0, (bytes, end) => {
    const reader = new ByteReader(Buffer.from(bytes.subarray(0, end)));
    reader.position = 5;
    readPublishTenant(reader);
    topics.push(readMessage(reader, new Message()).topic.toString());
  });
  return topics.join('\n').replace(/^(.*\/)1min\n\1(?:5min)\n\1(?:15min)$/gm, '$1{1min,5min,15min}');
}

it('names that others program against are those of docs/commands.md', async () => {
  const today: Readonly<Record<string, string>> = {
    commands: commands(commandLine()).join('\n'),
    errors: filled(Object.keys(ERRORS)),
    plugin: members('src/common/plugin/plugin.ts'),
    embedding: members('src/program/embed/broker.ts'),
    routes: await routes(),
    sys: sysTopics(),
  };
  const page = readFileSync(PAGE, 'utf8');
  const blocks = [...page.matchAll(/^```(\w+)$/gm)].map(([, name]) => name);
  expect(blocks).toEqual(Object.keys(today));
  const written = page.replace(
    /^```(\w+)\n(?:[^`]*\n)?```$/gm,
    (_, name) => `\`\`\`${name}\n${today[name]}\n\`\`\``,
  );
  await expect(written, DIFFERS).toMatchFileSnapshot(fileURLToPath(PAGE));
});

it.each([
  ['configuration.md', configReference],
  ['metrics.md', () => metrics(false)],
  ['internals/metrics.md', () => metrics(true)],
])('the list in docs/%s is that of the program', async (name, list) => {
  const page = new URL(name, PAGE);
  const [head, present, tail] = readFileSync(page, 'utf8').split(/(?<=:begin -->)\n|\n(?=<!-- \w+:end)/);
  await expect([head, list(present!), tail].join('\n'), DIFFERS).toMatchFileSnapshot(fileURLToPath(page));
});

it('the entry of a key says what happens at its limit, and what 0 means', () => {
  const entries = paragraphsOf(readFileSync(new URL('configuration.md', PAGE), 'utf8'));
  const incomplete = listedRows().filter(({ key, type, meaning }) => {
    const notes = entries.get(key)?.slice(1).join(' ') ?? '';
    const takesZero = /(?<!each )a whole number 0 to/.test(type);
    return (key.endsWith('Max') && notes === '') || (takesZero && !/\b0\b/.test(`${meaning} ${notes}`));
  });
  expect(incomplete.map(({ key }) => key)).toEqual([]);
});
