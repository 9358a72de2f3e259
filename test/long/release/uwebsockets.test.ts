/** Installs uWebSockets.js as the Dockerfile and the manual do, from a local git repository in place of GitHub. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { lacksProgram } from '../../support/requirements.js';

const DOCKERFILE = readFileSync('docs/deploy/Dockerfile', 'utf8').replaceAll('\\\n', '');
const ARGS = Object.fromEntries([...DOCKERFILE.matchAll(/^ARG (\w+)=(.*)$/gm)].map(([, ...pair]) => pair));
const STEP = /^RUN (.*UWEBSOCKETS.*)$/m.exec(DOCKERFILE)![1]!;
const BINARY = `uws_linux_${process.arch}_${process.versions.modules}.node`;

const run = (cwd: string, script: string, env: object = {}) =>
  execFileSync('sh', ['-c', script], {
    cwd,
    env: { ...process.env, ...env },
    encoding: 'utf8',
    stdio: 'pipe',
  }).trim();

describe.skipIf(lacksProgram('git', 'npm'))('uWebSockets.js', { tags: 'smoke' }, () => {
  let directory: string;
  let url: string;
  const commits = { working: '', broken: '' };

  beforeAll(() => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-uws-'));
    const library = join(directory, 'library');
    url = `file://${library}`;
    mkdirSync(library);
    writeFileSync(
      join(library, 'package.json'),
      '{ "name": "uWebSockets.js", "version": "1.0.0", "main": "uws.js" }',
    );
    for (const name of [BINARY, 'uws_linux_x64_1.node', 'uws_win32_x64_147.node'])
      writeFileSync(join(library, name), '');
    const commit = (code: string) => {
      writeFileSync(join(library, 'uws.js'), code);
      return run(
        library,
        'git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm a && git rev-parse HEAD',
      );
    };
    commits.working = commit('');
    commits.broken = commit('throw new Error("no binary");');
  });
  afterAll(() => rmSync(directory, { recursive: true }));

  /** Returns the files that the script has put into the folder of the library. */
  function installed(script: string, env: object): string[] {
    const folder = mkdtempSync(join(directory, 'project-'));
    mkdirSync(join(folder, 'node_modules'));
    writeFileSync(join(folder, 'package.json'), '{}');
    run(folder, script, env);
    return readdirSync(join(folder, 'node_modules')).includes('uWebSockets.js')
      ? readdirSync(join(folder, 'node_modules/uWebSockets.js')).sort()
      : [];
  }

  const inImage = (commit: string, args: object = {}) =>
    installed(STEP, { ...ARGS, UWEBSOCKETS_URL: url, UWEBSOCKETS_COMMIT: commit, ...args });

  it('is in the image at its pinned commit, with only the binary that fits', () => {
    expect(ARGS.UWEBSOCKETS_COMMIT).toMatch(/^[\da-f]{40}$/);
    expect(inImage(commits.working)).toEqual(['package.json', 'uws.js', BINARY]);
  });

  it('is left out of the image if the build argument says no', () => {
    expect(inImage(commits.working, { UWEBSOCKETS: 'no' })).toEqual([]);
  });

  it('fails the build of the image if it cannot be fetched or loaded', () => {
    expect(() => inImage('0'.repeat(40))).toThrow();
    expect(() => inImage(commits.broken)).toThrow('no binary');
  });

  it("is installed by the manual's command, although npm 12 forbids git by default", () => {
    const [, command] = /`(npm install [^`]*)uNetworking[^`]*`/.exec(
      readFileSync('docs/install.md', 'utf8'),
    )!;
    const env = { npm_config_allow_git: 'none', npm_config_cache: join(directory, 'cache') };
    expect(installed(`${command} git+${url} --offline`, env)).toContain('uws.js');
  });
});
