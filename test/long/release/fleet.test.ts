/** Pastes docs/fleet.md into a shell, beside the web server that the page expects. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { lacksShell, paste } from '../../support/long/release/shell.js';
import { blocks } from '../../support/markdown.js';

const PAGE = 'docs/fleet.md';
const IMAGE = 'tracker-2.1.bin';
/** Serves the image, and writes each record that it is posted as one line. */
const SERVER = `
const { appendFileSync, readFileSync } = require('node:fs');
require('node:http').createServer(async (request, response) => {
  if (request.method === 'GET') return response.end(readFileSync('${IMAGE}'));
  for (const { tenant, topic, payload } of await require('node:stream/consumers').json(request))
    appendFileSync('posted', [tenant, topic, payload].join(' ') + '\\n');
  response.end();
}).listen(3000, '127.0.0.1');`;

it.skipIf(await lacksShell())(
  'one file sets up a fleet whose tracker reports, gets a command, and updates its firmware',
  async () => {
    const directory = mkdtempSync(join(tmpdir(), 'shoalmq-fleet-'));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    const image = randomBytes(2 ** 20);
    writeFileSync(join(directory, IMAGE), image);
    writeFileSync(join(directory, 'server.cjs'), SERVER);
    writeFileSync(join(directory, 'fleet.yaml'), blocks(PAGE, 'yaml')[0]!);
    const output = await paste(
      `node server.cjs &
    ${blocks(PAGE).join('\n')}
    npx shoalmq apply fleet.yaml --check; echo "check ended with $?"
    until grep -qs up/firmware posted; do sleep 0.1; done`,
      directory,
    );
    expect(output).toMatch(
      /^600$.* sent +devices\/tracker-17\/up\/position .* command +\S+\/down\/interval +delivered/ms,
    );
    expect(output).toMatch(/^update\.bin: OK$.*^check ended with 0$/ms);
    expect(readFileSync(join(directory, 'update.bin')).equals(image)).toBe(true);
    expect(readFileSync(join(directory, 'posted'), 'utf8')).toBe(
      'acme devices/tracker-17/up/position {"lat":52.52,"lon":13.40}\nacme devices/tracker-17/up/firmware 2.1\n',
    );
  },
);
