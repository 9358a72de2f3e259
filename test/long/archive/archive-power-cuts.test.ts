/**
 * Records all that a node does to the directory of its archive while it appends, converts and deletes, and opens what a power
 * cut at many moments could have left. power/cached-disk.ts has the model of the disk.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { NodeArchive } from '../../../src/integrations/archive/io/node-archive.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { sleep } from '../../support/e2e/client/client.js';
import { CachedDisk } from '../../support/long/power/cached-disk.js';
import { type DiskEvent, Recording } from '../../support/long/power/recording.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import { readArchive, SETTINGS } from '../../support/unit/integrations/archive/io/test-node.js';
import { type Entry, faultsOf, LOST_MS_MAX } from '../../support/unit/integrations/archive/ledger.js';
import { recordingSince, SteadyPublisher } from '../../support/unit/integrations/archive/traffic.js';

describe.skipIf(lacksProgram('cc') || lacksProc())('a power cut', () => {
  let recording: Recording;
  let events: DiskEvent[];
  let ledger: Entry[];
  let deletedBeforeMs: number;

  beforeAll(async () => {
    recording = new Recording();
    const archive = {
      'archive.dir': join(recording.root, 'archive'),
      'archive.filters': '#',
      'archive.fileSeconds': 16,
    };
    const broker = new Broker({
      set: { 'threads.mqtt': 1, 'admin.port': 0, ...archive },
      env: recording.env,
    });
    try {
      await broker.start();
      const api = new ApiClient(broker);
      await recordingSince(api);
      const publisher = new SteadyPublisher([broker], { pauseMs: 100 });
      await sleep(20_000);
      ({ ledger } = publisher);
      // The date lies between two messages, because the timestamp of a node can be a millisecond behind the clock of the test.
      deletedBeforeMs = Math.floor((ledger[2]!.toMs + ledger[3]!.fromMs) / 2);
      await api.send(`DELETE /api/v1/archive/messages?beforeMs=${deletedBeforeMs}`);
      await publisher.more(5);
      await publisher.stop();
    } finally {
      await broker.stop();
      broker.removeFiles();
    }
    events = recording.events();
    return () => recording.close();
  });

  /** Returns the faults of the archive that a node finds in a directory after this many acknowledged messages. */
  async function faultsIn(dir: string, acknowledged: number): Promise<string[]> {
    const times = { previousRunAtMs: 0, nowMs: Date.now, dateMs: Date.now };
    const archive = new NodeArchive({
      dir,
      storeDir: undefined,
      logAgeMs: 3_600_000,
      warn: () => undefined,
      ...times,
    });
    archive.configure([{ tenant: 'default', settings: SETTINGS }]);
    const answer = await readArchive(archive, { tenant: 'default' }, { sinceMs: 0, nowMs: Date.now() });
    await archive.close();
    const owed = { fromMs: deletedBeforeMs, toMs: (ledger[acknowledged - 1]?.toMs ?? 0) - LOST_MS_MAX };
    const later = new Set(ledger.slice(acknowledged).map(({ text }) => text));
    return faultsOf(
      ledger.slice(0, acknowledged),
      { ...answer, texts: answer.texts.filter(text => !later.has(text)) },
      owed,
    );
  }

  /** Cuts the power after each change of a name, and after some writes, until it finds faults. */
  async function search(chosen: readonly DiskEvent[]): Promise<string[]> {
    const [disk, random] = [new CachedDisk(), randomFor('power cuts of the archive')];
    let acknowledged = 0;
    for (const event of chosen) {
      disk.apply(event);
      if (event.kind === 'puback') acknowledged++;
      if (event.kind === 'puback' || event.kind === 'write' ? random.chance(0.9) : acknowledged === 0)
        continue;
      for (let round = 0; round < cases(3); round++) {
        disk.writeAfterCut(recording.afterCut, random);
        const faults = await faultsIn(join(recording.afterCut, 'archive'), acknowledged);
        if (faults.length > 0)
          return faults.slice(0, 3).map(fault => `after the ${event.kind} of ${event.file}: ${fault}`);
      }
    }
    return [];
  }

  it('duplicates nothing, and loses at most ten seconds, which lie in a gap', async () => {
    expect(events.filter(({ kind }) => kind === 'puback')).toHaveLength(ledger.length);
    expect(
      events.filter(({ kind, file }) => kind === 'rename' && file.endsWith('.parquet')).length,
    ).toBeGreaterThanOrEqual(3);
    const disk = new CachedDisk();
    for (const event of events) disk.apply(event);
    for (const [path, bytes] of disk.files(() => true))
      expect(bytes, path).toEqual(readFileSync(join(recording.root, path)));
    expect(await search(events)).toEqual([]);
  });

  it.each(['.log', 'unfinished.tmp'])(
    'would be noticed to lose more if a %s file were not flushed',
    async ending => {
      expect(
        await search(events.filter(({ kind, file }) => kind !== 'flush' || !file.endsWith(ending))),
      ).not.toEqual([]);
    },
  );
});
