import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { docker, IMAGE, uniqueName } from '../support/deploy/docker.js';
import { expectData, storeData } from '../support/deploy/stored-data.js';

/** Both files publish their first two nodes for clients at these ports. */
const FIRST = { host: '127.0.0.1', ports: { tcp: 1883, ws: 8080 } };
const SECOND = { host: '127.0.0.1', ports: { tcp: 1884, ws: 8081 } };

/** Returns `docker compose` for a file. The project and the image have other names, which protects those of a user. */
function composeOf(file: string): (...args: readonly string[]) => Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-compose-'));
  const names = Object.keys(parse(readFileSync(file, 'utf8')).services);
  // A variable without a value is passed on if it is set. An emulated machine needs longer timings.
  const service = { image: IMAGE, environment: ['SHOALMQ_TIME_SCALE'] };
  const services = Object.fromEntries(names.map(name => [name, service]));
  const override = join(folder, 'override.json');
  writeFileSync(override, JSON.stringify({ services }));
  const options = [`--project-name=${uniqueName()}`, `--file=${file}`, `--file=${override}`];
  const compose = (...args: readonly string[]) => docker('compose', ...options, ...args);
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(await compose('logs'));
    await compose('down', '--volumes', '--timeout=0');
    rmSync(folder, { recursive: true });
  });
  return compose;
}

it.each(['compose.yaml', 'compose.modules.yaml'])(
  '%s serves clients once it is up, and keeps its data through down and up',
  async file => {
    const compose = composeOf(`docs/deploy/${file}`);
    await compose('up', '--wait');
    // No client waits or tries again.
    await storeData(FIRST);
    await compose('down');
    await compose('up', '--wait');
    await expectData(SECOND);
  },
);
