/** Cuts the power of three stores at once, while two keep their logs for the third, and while it receives a copy. */
import { spawnSync } from 'node:child_process';
import { describe, expect, it, onTestFinished } from 'vitest';
import { HUNG_MS } from '../../support/hung.js';
import { CachedDisk } from '../../support/long/power/cached-disk.js';
import {
  contentOf,
  keyOf,
  LEAVES_AT,
  openCluster,
  RANGE,
  RETURNS_AT,
} from '../../support/long/power/healing-cluster.js';
import { Recording } from '../../support/long/power/recording.js';
import { withSmallSegments } from '../../support/long/power/small-segments.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import type { Cluster } from '../../support/unit/storage/kv/replicated/cluster.js';

function statesOf({ hosts }: Cluster): string[] {
  return hosts.flatMap(({ store }) => {
    const { install, log } = store.replica(RANGE)!;
    if (install !== undefined) return install.isCommitted ? 'installing' : 'receiving';
    return log.storedBytes > 1e6 ? 'keeping' : [];
  });
}

/** Lets the stores heal, and checks that each has all acknowledged writes. */
function expectNoLoss(cluster: Cluster, acknowledged: number): void {
  const wanted = Array.from({ length: acknowledged }, (_, number) => `${keyOf(number)}=${contentOf(number)}`);
  cluster.sequence = acknowledged + 1;
  cluster.put(RANGE, 'last', '');
  const { lastIndex } = cluster.leaderOf(RANGE)!.store.replica(RANGE)!.raft;
  for (const host of cluster.hosts) {
    cluster.until(() => host.store.replica(RANGE)!.appliedIndex >= lastIndex);
    const held = cluster.held(host);
    expect(wanted.filter((one, at) => one !== held[at]).length, 'acknowledged and lost').toBe(0);
  }
}

describe.skipIf(lacksProc() || lacksProgram('cc'))(
  'a power cut loses nothing',
  { timeout: HUNG_MS + cases(60_000) },
  () => {
    it.each([
      { when: 'the log is kept', way: 'log', from: LEAVES_AT, states: ['keeping'] },
      { when: 'a range is copied', way: 'copy', from: RETURNS_AT, states: ['installing', 'receiving'] },
    ])('while $when', async ({ way, from, states }) => {
      const recording = new Recording();
      onTestFinished(() => recording.close());
      const { status, stderr } = await withSmallSegments(
        'test/support/long/power/healing-writes',
        [],
        script => spawnSync(process.execPath, [script, recording.root, way], { env: recording.env }),
      );
      expect([status, `${stderr}`]).toEqual([0, '']);
      const events = recording.events();
      const first = events.indexOf(events.filter(({ kind }) => kind === 'puback')[from]!);
      const [disk, random, seen] = [
        new CachedDisk(),
        randomFor(`power cuts with a ${way}`),
        new Set<string>(),
      ];
      // Each of these equal parts of the events gets one cut.
      const parts = Math.max(30, cases(30));
      let [acknowledged, next] = [0, 0];
      for (let part = 0; part < parts; part++) {
        for (
          const cut = first + ((part + random.fraction()) * (events.length - first)) / parts;
          next < cut;
          next++
        ) {
          disk.apply(events[next]!);
          if (events[next]!.kind === 'puback') acknowledged++;
        }
        disk.writeAfterCut(recording.afterCut, random);
        const cluster = openCluster(recording.afterCut, way === 'log');
        try {
          for (const state of statesOf(cluster)) seen.add(state);
          expectNoLoss(cluster, acknowledged);
        } finally {
          for (const { store } of cluster.hosts) store.close();
          await Promise.all(cluster.hosts.map(({ engine }) => engine.close()));
        }
      }
      expect([...seen].sort()).toEqual(states);
    });
  },
);
