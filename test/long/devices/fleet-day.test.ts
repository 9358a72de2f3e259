/** A small form of `npm run perf -- fleet-day`, on a tiny build (test/support/tiny) in which every limit of work is reached. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { build } from 'rolldown';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Day } from '../../../perf/fleet-day/day.js';
import { FleetNode } from '../../../perf/fleet-day/fleet-node.js';
import { shapeOf } from '../../../perf/shape.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { ROOT } from '../../support/project-files.js';
import { lacks } from '../../support/requirements.js';
import { randomFor, sized } from '../../support/seed.js';
import { tinyCommand } from '../../support/tiny/command.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

const lacksProc = lacks(process.platform === 'linux' ? undefined : 'it reads /proc');

async function buildDevices(): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-devices-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'thread-fleet.mjs');
  await build({ input: join(ROOT, 'perf/fleet-day/thread-fleet.ts'), platform: 'node', output: { file } });
  return file;
}

it.skipIf(lacksProc).for([2, 8])(
  'a fleet connects, reports, vanishes and returns on %i cores',
  async cores => {
    const shape = shapeOf(cores);
    const devices = sized(500, 3000);
    const bundle = relative(ROOT, join(await tinyCommand(), '../../../..'));
    vi.stubEnv('SHOALMQ_TINY', String(randomFor(`fleet day ${cores}`).u32()));
    onTestFinished(() => void vi.unstubAllEnvs());
    const node = await FleetNode.start({
      root: ROOT,
      bundle,
      fleetFile: await buildDevices(),
      shape,
      settings: [],
    });
    onTestFinished(node.stop);
    const threads = shape.mqtt;
    const day = await Day.begin(node, {
      devicesPerThread: devices / threads,
      threads,
      atOnce: devices,
      stepSecondsMax: 240,
    });
    const steps = [
      [() => day.connect(), { admitted: devices, resumed: 0 }],
      [() => day.broadcast(), { received: devices }],
      [() => day.report(), { acknowledged: devices }],
      [() => day.vanish(), { vanished: devices }],
      [() => day.connect(), { admitted: devices, resumed: devices }],
    ] as const;
    for (const [play, counts] of steps) {
      const result = await play();
      expect(result, node.log()).toMatchObject({
        isComplete: true,
        counts: { ...counts, refused: 0, disconnected: 0 },
      });
      expect([...result.ownLatencies, ...result.otherLatencies].filter(ms => !Number.isFinite(ms))).toEqual(
        [],
      );
    }
    expect(day.disconnectedClients).toEqual([]);
    await day.end();
  },
);

it.skipIf(lacksProc)('a node warns of a growing fleet, and a fleet of the suggested size fits', async () => {
  const limitBytes = 256 * 2 ** 20;
  const settings = [`node.memoryBytesMax=${limitBytes}`];
  const options = {
    root: ROOT,
    bundle: 'dist/bundle',
    fleetFile: await buildDevices(),
    shape: shapeOf(2),
    settings,
  };

  const growing = await FleetNode.start(options);
  onTestFinished(growing.stop);
  const status = () => new RunningCommand(process.execPath, [COMMAND, 'status'], growing.directory).outcome();
  let advice: RegExpExecArray | null = null;
  for (let devices = 1000; advice === null; devices += 1000) {
    growing.order(() => ({ kind: 'connect', prefix: `d${devices}-`, devices: 1000, atOnce: 1000 }));
    await until(`${devices} devices are admitted`, async () => (await growing.count()).admitted === devices);
    advice = /limits\.connectionsMax\s+to\s+(\d+)/.exec((await status()).stdout);
  }
  // The warning comes so near the limit that one growth of the store's buffer can raise the red alarm `memory` for a moment.
  await eventually(async () =>
    expect(await status()).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/yellow.*limits\.connectionsMax/s),
    }),
  );
  expect(growing.log()).toContain('"alarm":"fleet"');
  await growing.stop();

  const node = await FleetNode.start(options);
  onTestFinished(node.stop);
  const day = await Day.begin(node, {
    devicesPerThread: Number(advice[1]),
    threads: 1,
    atOnce: 2000,
    stepSecondsMax: 240,
  });
  for (const step of ['connect', 'broadcast', 'report', 'vanish', 'connect'] as const) {
    const result = await day[step]();
    expect(result).toMatchObject({ isComplete: true, counts: { refused: 0 } });
    expect(result.peakBytes).toBeLessThan(limitBytes);
  }
  await day.end();
});
