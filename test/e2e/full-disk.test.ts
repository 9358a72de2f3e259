import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Broker, get } from '../support/e2e/broker.js';
import { connect, cutAllClients } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';
import { lacks } from '../support/requirements.js';

const disk = mkdtempSync(join(tmpdir(), 'shoal-full-'));
const isMounted = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=8m', 'tmpfs', disk]).status === 0;
if (!isMounted) rmSync(disk, { recursive: true });
const PAYLOAD = Buffer.alloc(30_000, 'x');

/** Writes a file as another program would: `bytes` long, or as long as the free space. */
function fillDisk(name: string, bytes?: number): void {
  const { bavail, bsize } = statfsSync(disk);
  writeFileSync(join(disk, name), Buffer.alloc(bytes ?? bavail * bsize));
}

describe.skipIf(lacks(isMounted ? undefined : 'only root can mount a small disk'))(
  'on a disk that is full',
  () => {
    const broker = new Broker({ set: { 'node.dataDir': join(disk, 'data') } });
    let stored = 0;

    beforeAll(() => broker.start());
    afterAll(async () => {
      cutAllClients();
      await broker.stop();
      broker.removeFiles();
      execFileSync('umount', ['-l', disk]);
      rmSync(disk, { recursive: true });
    });

    /** Waits until /readyz reports the full disk, and returns its body. The node must stay ready for its subscribers. */
    function readiness(): Promise<string> {
      return eventually(async () => {
        const answer = await get(broker.metricsPort, '/readyz');
        expect(answer).toMatchObject({ status: 200, body: expect.stringContaining('is full') });
        return answer.body;
      });
    }

    /** Returns whether a retained message was stored. The broker disconnects a publisher whose message it cannot store. */
    async function isStored(topic: string, payload: Buffer): Promise<boolean> {
      const client = await connect(broker, { version: 5 });
      try {
        return (await client.publish(topic, payload, { qos: 1, retain: true })) < 0x80;
      } catch {
        return false;
      }
    }

    it('/readyz and one logged error name the disk and the path, and the log stays pure JSON', async () => {
      fillDisk('of-others', 3_000_000);
      while (await isStored(`fill/${stored}`, PAYLOAD)) stored++;
      expect(stored).toBeGreaterThan(50);
      const reason = `the disk tmpfs at ${disk} is full: nothing more is stored in ${join(disk, 'data')}`;
      expect(JSON.parse(await readiness()).reasons).toEqual([reason]);
      await eventually(() => expect(broker.log()).toContain(reason));
      const lines = broker.log().split('\n');
      const entries = lines.flatMap(line => (line.startsWith('  | {') ? [JSON.parse(line.slice(4))] : []));
      const errors = entries.filter(({ level }) => level >= 50);
      expect(errors).toHaveLength(1);
      expect(errors[0]).toMatchObject({ device: 'tmpfs', mountPoint: disk });
      expect(errors[0].msg).toContain(reason);
      expect(broker.log()).not.toMatch(/mdb|Write error/);
    });

    it('a broker that starts without any free space serves and deletes stored messages', LONG, async () => {
      cutAllClients();
      await broker.stop();
      fillDisk('of-others-too');
      await broker.launch();
      const client = await connect(broker, { version: 5 });
      await client.subscribe('fill/#');
      for (let i = 0; i < stored; i++) expect((await client.receive()).payload).toHaveLength(PAYLOAD.length);
      await client.unsubscribe('fill/#');
      await readiness();
      for (let i = 0; i < 20; i++)
        expect(await client.publish(`fill/${i}`, '', { qos: 1, retain: true })).toBeLessThan(0x80);
      rmSync(join(disk, 'of-others'), { force: true });
      rmSync(join(disk, 'of-others-too'));
      await eventually(async () => expect(await isStored('fill/0', PAYLOAD)).toBe(true));
    });
  },
);
