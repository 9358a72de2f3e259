/**
 * Compares today's build with the last releases by what operators' scripts see. With SHOALMQ_CLI, another build stands in
 * for today's.
 *
 * Each build plays the scripts of scripts/scripts.ts on a node of its own. They run each changing command twice, with and
 * without an unattended terminal, and with its outside server down. A script fails if on today's build
 *
 * - a command fails or waits although it succeeds on some release, or fails with another exit code,
 * - the status is red although a good client is admitted, or green although such a client is refused, or
 * - an idle node contacts its outside servers more often than on some release.
 *
 * Add each new command to a script, and each new release to `RELEASES`.
 */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { blocks } from '../../markdown.js';
import { lacksProgram } from '../../requirements.js';
import { commandOf, EIGHTH_RELEASE, lacksCommit, NINTH_RELEASE, TENTH_RELEASE } from '../old-releases.js';
import { lacksPostgres, Postgres } from '../sinks/postgres.js';
import {
  COMMAND_SCRIPTS,
  DEVICE_TABLE,
  INTENDED_FAILURES,
  type Script,
  SERVER_SCRIPTS,
  UNPLAYED,
} from './scripts/scripts.js';
import { type Observation, Site } from './scripts/site.js';

const RELEASES = [EIGHTH_RELEASE, NINTH_RELEASE, TENTH_RELEASE];
const PRESENT = resolve(process.env.SHOALMQ_CLI ?? 'dist/cli.js');

function isRight(label: string, present: Observation, earlier: readonly Observation['value'][]): boolean {
  switch (present.kind) {
    case 'exit':
      if (Object.keys(INTENDED_FAILURES).some(line => label.includes(line))) return present.value === 1;
      if (present.value === 0) return true;
      // A first run that fails on all builds would compare nothing.
      return label.includes('. second') && !earlier.includes(0) && earlier.includes(present.value);
    case 'colour':
      return present.value !== (present.servesGoodClients ? 'red' : 'green');
    case 'contacts':
      return earlier.every(count => present.value <= Number(count));
  }
}

it('each changing command is in a script', () => {
  const scripts = readFileSync(new URL('scripts/scripts.ts', import.meta.url), 'utf8');
  const commands = blocks('docs/names.md', 'commands')[0]!.match(/^[a-z][a-z-]*( [a-z][a-z-]*)*/gm)!;
  const isExcused = (name: string) => Object.values(UNPLAYED).some(pattern => pattern.test(name));
  expect(commands.filter(name => !isExcused(name) && !scripts.includes(`shoalmq ${name}`))).toEqual([]);
});

describe.skipIf(RELEASES.some(lacksCommit) || lacksProgram('script') || lacksPostgres())(
  'scripts fare no worse than on a release',
  () => {
    let postgres: Postgres;
    let releases: string[];
    beforeAll(async () => {
      releases = RELEASES.map(commandOf).filter(cli => cli !== PRESENT);
      postgres = new Postgres();
      await postgres.start();
      await postgres.query(DEVICE_TABLE);
    });
    afterAll(() => postgres.remove());

    async function compare(script: Script, hasTerminal: boolean): Promise<void> {
      const sites = [PRESENT, ...releases].map(cli => new Site(cli, hasTerminal));
      for (const site of sites) onTestFinished(() => site.close());
      const plays = sites.map(site => script(site, postgres));
      await Promise.allSettled(plays);
      await Promise.all(plays);
      const [present, ...others] = sites;
      const faults = [...present.seen].flatMap(([label, observation]) => {
        const earlier = others.map(({ seen }) => seen.get(label)!.value);
        return isRight(label, observation, earlier)
          ? []
          : `${label}: ${JSON.stringify(observation)}; the releases have ${earlier.join(' and ')}`;
      });
      expect(faults, faults.join('\n')).toHaveLength(0);
    }

    for (const [name, script] of Object.entries(COMMAND_SCRIPTS)) {
      it(`${name}, without a terminal`, () => compare(script, false));
      it(`${name}, at a terminal`, () => compare(script, true));
    }
    for (const [name, script] of Object.entries(SERVER_SCRIPTS)) it(name, () => compare(script, false));
  },
);
