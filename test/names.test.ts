import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { Command } from 'commander';
import { expect, it } from 'vitest';
import { routeTable } from '../src/api/table.js';
import { ByteReader } from '../src/base/bytes.js';
import { ERRORS } from '../src/base/errors.js';
import { CounterBlock, METRICS } from '../src/base/metrics.js';
import { commandLine } from '../src/cli/command-line.js';
import { configLeaves } from '../src/config/keys.js';
import { Message, readMessage } from '../src/contract/message.js';
import { readPublishTenant } from '../src/contract/shard.js';
import { listenerMetrics } from '../src/node/metrics/listeners.js';
import { releaseMetric } from '../src/node/metrics/server.js';
import { bridgeMetrics } from '../src/ops/bridges/metrics.js';
import { clusterMetrics } from '../src/ops/members/metrics.js';
import { overlayMetrics, rpcMetrics } from '../src/ops/members/rpc-metrics.js';
import { SysTopics } from '../src/ops/monitor/sys-topics.js';
import { queueMetrics } from '../src/ops/queues/metrics.js';
import { kvMetrics } from '../src/ops/storage/metrics.js';
import { tenantMetrics } from '../src/ops/tenants/metrics.js';
import { parseSource, type SyntaxNode } from './tidy/source-tree.js';

/**
 * Names that others program against stand in docs/names.md, and this holds the page to them. One that is missing now breaks
 * somebody's program.
 */

const PAGE = new URL('../docs/names.md', import.meta.url);
const DIFFERS = `A name that went breaks somebody's program. For new ones, update the page:
npx vitest run --config test/vitest.config.ts test/names.test.ts -u
`;
const LINE_MAX = 120;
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

function keys(): string {
  const sections = new Map<string, string[]>();
  for (const key of configLeaves().keys()) {
    const dot = key.lastIndexOf('.');
    const section = key.slice(0, dot);
    sections.set(section, [...(sections.get(section) ?? []), key.slice(dot + 1)]);
  }
  return [...sections].map(([section, names]) => filled([`${section}:`, ...names])).join('\n');
}

function commands(command: Command, above = ''): string[] {
  const path = `${above}${command.name()}`;
  const help = command.createHelp();
  const places = command.registeredArguments.map(one =>
    one.required ? `<${one.name()}>` : `[${one.name()}]`,
  );
  const flags = help
    .visibleOptions(command)
    .map(({ flags: text }) => text.replace(/, /, '|').replace(/ .*/, ''));
  const below = help.visibleCommands(command).filter(one => one.name() !== 'help');
  return [filled([path, ...places, ...flags]), ...below.flatMap(one => commands(one, `${path} `))];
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

function metrics(): string {
  const own = METRICS.map(({ name, labels }) => {
    const names = labels.map(label => label.name);
    return names.length === 0 ? name : `${name}{${names.join(',')}}`;
  });
  const clustered = [clusterMetrics, overlayMetrics, rpcMetrics, kvMetrics, bridgeMetrics].flatMap(family =>
    family(NOBODY),
  );
  const byListener = listenerMetrics(NOBODY, NOBODY).map(({ name }) => `${name}{listener}`);
  const byQueue = queueMetrics(NOBODY).map(({ name }) => `${name}{tenant,queue}`);
  const byTenant = tenantMetrics(NOBODY, NOBODY, 0).map(({ name }) => `${name}{tenant}`);
  return filled([
    releaseMetric().name,
    ...own,
    ...byListener,
    ...byTenant,
    ...byQueue,
    ...clustered.map(({ name }) => name),
  ]);
}

async function routes(): Promise<string> {
  const all = (await routeTable({ context: { use: () => NOBODY } } as never)).filter(
    ({ path }) => !path.startsWith('/groups/'),
  );
  return ['GET /metrics', 'GET /healthz', 'GET /readyz', ...all.map(one => `${one.method} ${one.path}`)].join(
    '\n',
  );
}

function sysTopics(): string {
  const topics: string[] = [];
  new SysTopics('', 0).publish([new CounterBlock()], 0, (bytes, end) => {
    const reader = new ByteReader(Buffer.from(bytes.subarray(0, end)));
    reader.position = 5;
    readPublishTenant(reader);
    topics.push(readMessage(reader, new Message()).topic.toString());
  });
  return topics.join('\n');
}

it('names that others program against are those of docs/names.md', async () => {
  const today: Readonly<Record<string, string>> = {
    keys: keys(),
    commands: commands(commandLine()).join('\n'),
    errors: filled(Object.keys(ERRORS)),
    plugin: members('src/plugin/plugin.ts'),
    embedding: members('src/embed/broker.ts'),
    metrics: metrics(),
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
