/** A sink with the format `lines` feeds a real InfluxDB. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { expect, it, onTestFinished } from 'vitest';
import { bridges } from '../../../src/broker/config/bridges.js';
import type { SinkRecord } from '../../../src/integrations/connector/sink-record.js';
import { openTarget } from '../../../src/integrations/sink/io/targets.js';
import { freePort } from '../../support/e2e/broker.js';
import { eventually } from '../../support/e2e/deadline.js';
import { scratchFolder } from '../../support/long/backups.js';
import { lacksProgram } from '../../support/requirements.js';
import { cases } from '../../support/seed.js';

async function startInflux() {
  const [folder, port, rpcPort] = [scratchFolder(), await freePort(), await freePort()];
  writeFileSync(
    join(folder, 'influx.conf'),
    `reporting-enabled = false
reporting-disabled = true
bind-address = "127.0.0.1:${rpcPort}"
[meta]
dir = "${folder}/meta"
[data]
dir = "${folder}/points"
wal-dir = "${folder}/wal"
[http]
bind-address = "127.0.0.1:${port}"
`,
  );
  const server = spawn('influxd', ['-config', 'influx.conf'], { cwd: folder, stdio: 'ignore' });
  onTestFinished(async () => void (server.kill('SIGKILL') && (await once(server, 'exit'))));
  const ask = async (q: string) => {
    const query = new URLSearchParams({ db: 'iot', q, epoch: 'ms' });
    const answer = await fetch(`http://127.0.0.1:${port}/query?${query}`, { method: 'POST' });
    return (await answer.json()).results[0].series?.[0].values;
  };
  await eventually(() => ask('create database iot'));
  return { url: `http://127.0.0.1:${port}/write?db=iot&precision=ms`, ask };
}

it.skipIf(lacksProgram('influxd'))('no payload changes the point that follows it', async () => {
  const { url, ask } = await startInflux();
  const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }], format: 'lines' } }).sink!;
  const target = await openTarget({ name: 'sink', settings, url });
  onTestFinished(() => target.close());
  const write = (...texts: string[]) =>
    target.prepare(texts.map(text => ({ payload: Buffer.from(text) }) as SinkRecord))();
  const junk = fc.array(fc.constantFrom('m', ' ', ' v=', ',', '=', '"', '"', '\\', '\n', '#', '1'), {
    maxLength: 9,
  });
  let time = 0;
  const isUnchanged = fc.property(junk, async parts => {
    const point = `good,device=2 note="ok" ${++time}`;
    // A sink repeats the records of a rejected batch alone.
    if ((await write(parts.join(''), point)).kind !== 'stored') await write(point);
    expect(await ask(`select * from good where time = ${time}ms`)).toEqual([[time, '2', 'ok']]);
  });
  await fc.assert(isUnchanged, { numRuns: cases(200), examples: [[['m\\']], [['m\\\n']], [['m v="']]] });
});
