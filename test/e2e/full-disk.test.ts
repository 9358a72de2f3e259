import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Broker, get } from './broker.js';
import { type Client, connect, cutAllClients, sleep } from './client/client.js';

const disk = mkdtempSync(join(tmpdir(), 'shoal-full-'));
const isMounted =
  spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=8m', 'tmpfs', disk], { stdio: 'ignore' }).status === 0;
const PAYLOAD = Buffer.alloc(30_000, 'x');

/** Others write to the disk as well: so much, or all that is left. */
function fillDisk(name: string, bytes?: number): void {
  const { bavail, bsize } = statfsSync(disk);
  writeFileSync(join(disk, name), Buffer.alloc(bytes ?? bavail * bsize));
}

describe.skipIf(!isMounted)('on a disk that is full (needs root, to mount a small one)', () => {
  const broker = new Broker({ set: { 'node.dataDir': join(disk, 'data') } });
  let stored = 0;

  beforeAll(() => broker.start(), 65_000);
  afterAll(async () => {
    cutAllClients();
    await broker.stop();
    broker.removeFiles();
    execFileSync('umount', ['-l', disk]);
    rmSync(disk, { recursive: true });
  });

  async function readiness(status: number): Promise<string> {
    for (;;) {
      const answer = await get(broker.metricsPort, '/readyz').catch(() => undefined);
      if (answer?.status === status) return answer.body;
      await sleep(50);
    }
  }

  /** Whoever publishes what cannot be stored is sent away. */
  async function isStored(topic: string, payload: Buffer): Promise<boolean> {
    const client = await connect(broker, { version: 5 });
    try {
      return (await client.publish(topic, payload, { qos: 1, retain: true })) < 0x80;
    } catch {
      return false;
    }
  }

  async function firstClient(): Promise<Client> {
    for (;;) {
      try {
        return await connect(broker, { version: 5 });
      } catch {
        await sleep(50);
      }
    }
  }

  it('the probe and one error name the disk and the path, in a log of JSON alone', async () => {
    fillDisk('of-others', 3_000_000);
    while (await isStored(`fill/${stored}`, PAYLOAD)) stored++;
    expect(stored).toBeGreaterThan(50);
    const said = `the disk tmpfs at ${disk} is full: nothing more is stored in ${join(disk, 'data')}`;
    expect(JSON.parse(await readiness(503)).reasons).toEqual([said]);
    await expect.poll(() => broker.log(), { timeout: 10_000 }).toContain(said);
    const lines = broker.log().split('\n');
    const entries = lines.flatMap(line => (line.startsWith('  | {') ? [JSON.parse(line.slice(4))] : []));
    const errors = entries.filter(({ level }) => level >= 50);
    expect(errors).toHaveLength(1);
    expect(errors[0]).toMatchObject({ device: 'tmpfs', mountPoint: disk });
    expect(errors[0].msg).toContain(said);
    expect(broker.log()).not.toMatch(/mdb|Write error/);
  });

  it('a start with nothing left at all serves what is stored, and deletes', async () => {
    cutAllClients();
    await broker.stop();
    fillDisk('of-others-too');
    const launched = broker.launch();
    const client = await firstClient();
    await client.subscribe('fill/#');
    for (let i = 0; i < stored; i++) expect((await client.receive()).payload).toHaveLength(PAYLOAD.length);
    await client.unsubscribe('fill/#');
    await readiness(503);
    for (let i = 0; i < 20; i++)
      expect(await client.publish(`fill/${i}`, '', { qos: 1, retain: true })).toBeLessThan(0x80);
    rmSync(join(disk, 'of-others'));
    rmSync(join(disk, 'of-others-too'));
    await launched;
    expect(await isStored('fill/0', PAYLOAD)).toBe(true);
  });
});
