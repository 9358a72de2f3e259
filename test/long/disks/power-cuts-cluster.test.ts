/**
 * Cuts the power of three stores with real engines, or of one while the processes of the others are killed. They get large messages,
 * to whose entries their journals refer, and retained batches.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ByteReader } from '../../../src/common/base/bytes.js';
import { messageOf } from '../../../src/storage/inbox/state/bodies.js';
import { TENANT_SERVICES } from '../../../src/storage/kv/keys.js';
import { CURRENT_LAYOUT, StoredState } from '../../../src/storage/store/transfer/reader.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { HUNG_MS } from '../../support/hung.js';
import { CachedDisk } from '../../support/long/power/cached-disk.js';
import {
  isNeverAcknowledged,
  LAG,
  NODES,
  openCluster,
  payloadOf,
  ROUND_MESSAGES,
  retainedOf,
} from '../../support/long/power/cluster-rounds.js';
import { type DiskEvent, Recording } from '../../support/long/power/recording.js';
import { withSmallSegments } from '../../support/long/power/small-segments.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import type { Edit } from '../../support/sim/mutation.js';
import { readMessageCopy } from '../../support/unit/storage/kv/store-harness.js';

const KEPT = 'src/storage/inbox/state/kept-entries';
/** A short run then deletes kept entries, and takes checkpoints. */
const SMALL_JOURNAL: Edit[] = [
  { file: KEPT, from: 'SWEEP_BYTES_MIN = 1024 * 1024', to: 'SWEEP_BYTES_MIN = 64 * 1024' },
  { file: 'src/storage/inbox/state/journal', from: 'recordsBytes: 32 * 1024', to: 'recordsBytes: 1024' },
];

async function record(rounds: number, ...faults: Edit[]): Promise<{ events: DiskEvent[]; path: string }> {
  const recording = new Recording();
  onTestFinished(() => recording.close());
  await withSmallSegments('test/support/long/power/busy-cluster', [...SMALL_JOURNAL, ...faults], script => {
    const { stderr } = spawnSync(process.execPath, [script, recording.root, `${rounds}`], {
      env: recording.env,
    });
    expect(`${stderr}`).toBe('');
  });
  return { events: recording.events(), path: recording.afterCut };
}

/** Recovers the cluster, and checks that its replicas are equal and have all that was acknowledged. */
async function check(path: string, rounds: number): Promise<void> {
  const { cluster, close } = openCluster(path, 1);
  try {
    cluster.pass(2000);
    for (const store of cluster.stores) store.checkpoint();
    cluster.settle();
    for (const service of TENANT_SERVICES)
      expect(new Set(cluster.states(service).map(entries => entries.join())).size, 'different states').toBe(
        1,
      );
    const { engine } = cluster.stores[0]!;
    const state = new StoredState(engine, CURRENT_LAYOUT);
    const read = (message: Uint8Array) => readMessageCopy(new ByteReader(message));
    const queued = new Map<number, string>();
    for (const { session, more } of state.sessions(0))
      for (const { seq, value } of [session.queue, ...more].flat())
        queued.set(seq, `${read(messageOf(value, engine)).payload}`);
    const retained = new Set([...state.retained()].map(({ message }) => `${read(message).payload}`));
    const last = rounds * ROUND_MESSAGES;
    const lost = [
      ...Array.from({ length: last }, (_, at) => at + 1).filter(
        seq => (seq > last - LAG || isNeverAcknowledged(seq)) && !queued.has(seq),
      ),
      ...Array.from({ length: rounds }, (_, round) => retainedOf(round))
        .flat()
        .flatMap(([topic, payload]) => (retained.has(payload) ? [] : topic)),
    ];
    const wrong = [...queued.keys()].filter(seq => queued.get(seq) !== payloadOf(seq));
    expect({ lost, wrong }).toEqual({ lost: [], wrong: [] });
  } finally {
    await close();
  }
}

/** Cuts the power after each of these events. In turn, that hits all nodes, or only the one of the event. */
async function cutAt({ events, path }: Awaited<ReturnType<typeof record>>, cuts: number[]): Promise<void> {
  const random = randomFor('the disks after power cuts');
  const disk = new CachedDisk();
  let [rounds, next] = [0, 0];
  for (const [count, cut] of cuts.sort((one, other) => one - other).entries()) {
    for (; next <= cut; next++) {
      disk.apply(events[next]!);
      if (events[next]!.kind === 'puback') rounds++;
    }
    disk.writeAfterCut(path, random);
    const hit = events[cut]!.file[0] ?? random.pick(NODES);
    for (const node of count % 2 === 0 ? [] : NODES.filter(one => one !== hit)) {
      rmSync(join(path, node), { recursive: true });
      for (const [file, bytes] of disk.files(name => dirname(name) === node)) {
        mkdirSync(join(path, node), { recursive: true });
        writeFileSync(join(path, file), bytes);
      }
    }
    await check(path, rounds);
  }
}

function positionsOf(events: readonly DiskEvent[], ...kinds: DiskEvent['kind'][]): number[] {
  const first = events.findIndex(({ kind }) => kind === 'puback');
  return [...events.keys()].filter(at => at >= first && kinds.includes(events[at]!.kind));
}

async function cutAtRandom(count: number, ...faults: Edit[]): Promise<void> {
  const recorded = await record(70, ...faults);
  const random = randomFor('power cuts of a cluster');
  const moments = (['puback', 'write', 'flush', 'synced write'] as const).map(kind =>
    positionsOf(recorded.events, kind),
  );
  await cutAt(
    recorded,
    Array.from({ length: count }, (_, at) => random.pick(moments[at % moments.length]!)),
  );
}

describe.skipIf(lacksProc() || lacksProgram('cc'))(
  'a cluster after a power cut',
  { timeout: HUNG_MS + cases(120_000) },
  () => {
    it('has all that was acknowledged, and equal replicas, under large messages', SMOKE, () =>
      cutAtRandom(cases(16)),
    );

    it('has them at each flush and each commit of a short run', async () => {
      const recorded = await record(8);
      const cuts = positionsOf(recorded.events, 'puback', 'flush', 'synced write');
      await cutAt(recorded, [...cuts, ...cuts]);
    });

    it('is found damaged if a kept entry is deleted too early', async () => {
      const fault = { file: KEPT, from: 'number >= needed', to: 'number >= next' };
      await expect(cutAtRandom(16, fault)).rejects.toThrow('messages that are missing');
    });
  },
);
