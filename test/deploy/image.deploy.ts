import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Container, newVolume, startNode } from '../support/deploy/container.js';
import { docker, IMAGE, inImage, run } from '../support/deploy/docker.js';
import { expectData, storeData } from '../support/deploy/stored-data.js';
import { attempt, connackCode, connect } from '../support/e2e/client/client.js';
import { until } from '../support/e2e/deadline.js';
import { blocks } from '../support/markdown.js';
import { findProgram } from '../support/requirements.js';

const DATA_DIR = '/var/lib/shoalmq';
const OTHER_USER = '12345';

it('the image has no source maps, no build tools and no binaries for other systems', async () => {
  const files = (await inImage('cd /opt/shoalmq; find . -type f')).split('\n');
  expect(files).toEqual(expect.arrayContaining(['./LICENSE', './dist/cli.js']));
  expect(files.filter(path => /\.map$|\/typescript\/bin\/|(musl|darwin|win32).*\.node$/.test(path))).toEqual(
    [],
  );
  expect(files.filter(path => /uws_\w+\.node$/.test(path))).toHaveLength(
    process.env.UWEBSOCKETS === 'no' ? 0 : 1,
  );
});

it('the lines of the manual serve a client outside, and only with its login', async () => {
  expect(findProgram('mosquitto_pub'), 'install mosquitto_pub to run this test').toBeDefined();
  const [volume, container] = [newVolume(), new Container()];
  // The first line has built the image. Other names protect what a user has made with these lines.
  const [build, ...lines] = blocks('docs/install.md')
    .find(block => block.includes('docker run'))!
    .split('\n');
  expect(build).toBe('docker build -f docs/deploy/Dockerfile -t shoalmq .');
  const script = lines
    .join('\n')
    .replace(/(?<=--name |exec |exec -i )shoalmq/g, container.name)
    .replace('-v shoalmq:', `-v ${volume}:`)
    .replace(/(?<=^docker run .*)shoalmq$/m, IMAGE);
  await run('sh', '-ec', script);

  const target = await container.published();
  expect(connackCode(await attempt(target, { version: 5 }))).toBeGreaterThan(0x80);
  await (await connect(target, { username: 'alice', password: 'correct horse' })).disconnect();
  await until('it is healthy', async () => (await container.inspect()).State.Health?.Status === 'healthy');
});

/** Stores data in one container, stops it, and expects the data in a new one. Returns the log of the first. */
async function expectDataToSurvive(...options: readonly string[]): Promise<string> {
  const first = await startNode(...options);
  await storeData(await first.published());
  await docker('stop', '-t', '30', first.name);
  expect((await first.inspect()).State.ExitCode).toBe(0);
  await expectData(await (await startNode(...options)).published());
  return first.log();
}

it('a read-only container without capabilities keeps its data in a volume, and serves WebSockets', async () => {
  const log = await expectDataToSurvive(
    '--read-only',
    '--cap-drop=ALL',
    `--volume=${newVolume()}:${DATA_DIR}`,
    // Several threads share each port.
    '--env=SHOALMQ_THREADS__MQTT=2',
    '--env=NODE_OPTIONS=--no-deprecation',
  );
  expect(log).toContain('"library":"ws"');
});

it('another user keeps its data in a bind mount', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-mount-'));
  const asRoot = (script: string) => inImage(script, '--user=0', `--volume=${folder}:/host`);
  onTestFinished(async () => {
    await asRoot('rm -rf /host/data');
    rmSync(folder, { recursive: true });
  });
  await asRoot(`install --directory --mode=0700 --owner=${OTHER_USER} /host/data`);
  await expectDataToSurvive(`--user=${OTHER_USER}:${OTHER_USER}`, `--volume=${folder}/data:${DATA_DIR}`);
  expect(await asRoot("find /host/data -printf '%U\\n' | sort -u")).toBe(OTHER_USER);
});

it('a user who does not own the data directory is told so', async () => {
  await expect(startNode(`--user=${OTHER_USER}`)).rejects.toThrow(
    /SHOAL_DATA_DIR_UNUSABLE.*written by this user/,
  );
});
