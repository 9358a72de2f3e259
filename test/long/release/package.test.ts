/**
 * Installs the package of the last commit into an empty folder, as its users do: from a packed file or from a git URL.
 *
 * It then uses each feature through the command and through `import 'shoalmq'`. Add a new feature to features.ts.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { SMOKE } from '../../support/e2e/tiers.js';
import { featureSuite } from '../../support/long/release/features.js';
import { linksOf } from '../../support/markdown.js';
import { lacksProgram } from '../../support/requirements.js';
import { RunningCommand } from '../../support/unit/program/cli/command.js';

const INSTALLED_MB_MAX = 170;
const FREE_PORTS = ['listeners.tcp.port=0', 'listeners.ws.port=0', 'metrics.port=0'];

const PROGRAM = `
import { type Broker, type BrokerOptions, startBroker } from 'shoalmq';
import { acceptAll } from 'shoalmq/plugin';
import { type Hooks, permitAll } from 'shoalmq/plugin';

export const hooks: Hooks = { authenticator: acceptAll, authorizer: permitAll };
const options: BrokerOptions = { authorize: async (client, action, topic) => action === 'publish' || topic !== client.id };
export const withSink: BrokerOptions = { settings: { 'bridges.hook.topics': [{ filter: '#' }] } };
const broker: Broker = await startBroker(options);
await broker.subscribe('t', ({ payload, qos }) => console.log(payload.toString(), qos satisfies 0 | 1 | 2));
await broker.publish('t', 'heard');
await broker.close();
`;

let directory: string;
let checkout: string;

async function run(cwd: string, file: string, ...args: string[]): Promise<string> {
  return (await promisify(execFile)(file, args, { cwd })).stdout;
}

/** Makes an empty project whose lock file lists our dependencies, so that npm finds them in its cache. */
function emptyFolder(): string {
  const name = 'user';
  const folder = mkdtempSync(join(directory, `${name}-`));
  const lock = JSON.parse(readFileSync('package-lock.json', 'utf8'));
  const others = Object.entries<{ dev?: true }>(lock.packages).filter(
    ([path, { dev }]) => path !== '' && !dev,
  );
  const own = { name, type: 'module' };
  writeFileSync(join(folder, 'package.json'), JSON.stringify(own));
  const packages = { '': own, ...Object.fromEntries(others) };
  writeFileSync(join(folder, 'package-lock.json'), JSON.stringify({ ...lock, name, packages }));
  return folder;
}

async function pack(): Promise<string> {
  symlinkSync(resolve('node_modules'), join(checkout, 'node_modules'));
  const [packed] = JSON.parse(await run(checkout, 'npm', 'pack', '--json')) as {
    filename: string;
    files: { path: string }[];
  }[];
  const paths = packed!.files.map(({ path }) => path).filter(path => !path.startsWith('node_modules/'));
  expect(
    paths.filter(path =>
      /^(?!dist\/(bundle|src|workers)\/|dist\/cli\.js$|docs\/|README\.md$|CHANGELOG\.md$|LICENSE$|package\.json$)/.test(
        path,
      ),
    ),
  ).toEqual([]);
  const pages = paths.filter(path => path.endsWith('.md'));
  const unpacked = pages
    .flatMap(page => linksOf(page, checkout))
    .filter(({ file }) => !paths.some(path => path === file || path.startsWith(`${file}/`)));
  expect(unpacked, 'links to files that the package lacks').toEqual([]);
  return join(checkout, packed!.filename);
}

/** Signals the whole process group, as a terminal does, because the shell that npx starts does not pass signals on. */
async function startAndStop(folder: string): Promise<void> {
  const args = FREE_PORTS.flatMap(entry => ['--set', entry]);
  const env = { HOME: process.env.HOME };
  const command = new RunningCommand('setsid', ['npx', 'shoalmq', 'start', ...args], folder, env);
  await command.waitFor(/^ws .*\n/m);
  process.kill(-command.child.pid!, 'SIGTERM');
  expect((await command.outcome()).stderr).toMatch(/"msg":"stopped"/);
}

async function install(spec: string): Promise<string> {
  const folder = emptyFolder();
  await run(folder, 'npm', 'install', '--prefer-offline', '--no-audit', '--allow-git=root', spec);
  return folder;
}

async function expectUsable(folder: string): Promise<void> {
  const [megabytes] = (await run(folder, 'du', '-sm', '.')).split('\t');
  expect(Number(megabytes)).toBeLessThan(INSTALLED_MB_MAX);

  await startAndStop(folder);

  writeFileSync(join(folder, 'program.ts'), PROGRAM);
  const types = ['--types', 'node', '--typeRoots', resolve('node_modules/@types')];
  await run(
    folder,
    resolve('node_modules/.bin/tsc'),
    '--strict',
    '--module',
    'nodenext',
    ...types,
    'program.ts',
  );
  expect(await run(folder, 'node', 'program.js')).toBe('heard 1\n');
}

describe.skipIf(lacksProgram('git', 'npm', 'setsid'))(
  'the installed package serves and can be imported',
  () => {
    beforeAll(async () => {
      directory = mkdtempSync(join(tmpdir(), 'shoalmq-package-'));
      checkout = join(directory, 'checkout');
      await run('.', 'git', 'clone', '--quiet', '.', checkout);
    });
    afterAll(() => rmSync(directory, { recursive: true, force: true }));

    describe('from a packed file', () => {
      let project: string;
      beforeAll(async () => {
        project = await install(await pack());
      });

      it('is small, starts through npx, and has types', SMOKE, () => expectUsable(project));
      describe('with every feature', () => featureSuite(() => project));
    });

    it('from a git URL', async () => expectUsable(await install(`git+file://${checkout}`)));
  },
);
