/**
 * Compares today's build with the last releases by what clients get in drawn scenes (scenes/comparison.ts). With
 * SHOALMQ_CLI, another build stands in for today's.
 *
 * A new default can pass all other tests and still serve an existing setup worse. A scene fails if today's build
 *
 * - gives a receiver fewer messages than any release,
 * - repeats more messages than any release, or publishes a will that none publishes,
 * - retains a value that no release retains, or delivers other messages on a topic that several wills share,
 * - refuses a client that all releases admit, or
 * - publishes the will of a device that is alive.
 *
 * Each scene has drawn settings, publishers, devices with wills, and receivers that are prompt, slow, stalled or away. The
 * release tests play one scene of each subject. The search plays two, with more tenants, stops and middleboxes.
 *
 * | subject | what is drawn besides |
 * | --- | --- |
 * | cluster | one of three nodes is stopped or restarted, and its devices move; the release tests judge only the wills of today's build |
 * | tenants | quotas, rates, lengths of queues and full job queues; a restart or a kill; a middlebox that forgets idle connections |
 * | container | a simulated control group that another program has nearly filled |
 * | budget | a short burst for slow receivers, above `limits.connectedQueuesBytesMax` |
 *
 * Messages are compared only up to the count that their queue holds at any speed, and the budget only if the burst has taken
 * at most two seconds. The test prints each difference that it excuses, and scenes/exceptions.ts lists the intended ones.
 * A failure prints the scene, the drops and warnings of today's nodes, and the command that replays it.
 */
import { resolve } from 'node:path';
import { beforeAll, describe, expect, it, vi } from 'vitest';
import { stringify } from 'yaml';
import { usePortSlices } from '../../e2e/broker.js';
import { lacksProgram } from '../../requirements.js';
import { CASES, SEED, sized } from '../../seed.js';
import {
  commandOf,
  EIGHTH_RELEASE,
  FIFTH_RELEASE,
  lacksCommit,
  NINTH_RELEASE,
  SEVENTH_RELEASE,
  SIXTH_RELEASE,
  TENTH_RELEASE,
} from '../old-releases.js';
import { type Build, Comparison } from './scenes/comparison.js';
import { drawScene, SUBJECTS } from './scenes/scene.js';

const RELEASES = [
  FIFTH_RELEASE,
  SIXTH_RELEASE,
  SEVENTH_RELEASE,
  EIGHTH_RELEASE,
  NINTH_RELEASE,
  TENTH_RELEASE,
];
const PRESENT: Build = { name: 'the present build', cli: resolve(process.env.SHOALMQ_CLI ?? 'dist/cli.js') };
const SCENES = sized(1, 2) * SUBJECTS.length;

vi.setConfig({ maxConcurrency: SUBJECTS.length });

function replayOf(title: string): string {
  const standIn = process.env.SHOALMQ_CLI === undefined ? '' : `SHOALMQ_CLI=${PRESENT.cli} `;
  const vitest = 'npx vitest run --config test/vitest.config.ts release/scenes';
  return `${standIn}SHOALMQ_SEED=${SEED} SHOALMQ_CASES=${CASES} ${vitest} -t ${title}`;
}

describe.skipIf(RELEASES.some(lacksCommit) || lacksProgram('ss'))(
  'clients fare no worse than on a release',
  () => {
    let releases: Build[];
    beforeAll(() => {
      releases = RELEASES.map(commit => ({ name: commit, cli: commandOf(commit) }));
      releases = releases.filter(({ cli }) => cli !== PRESENT.cli);
      usePortSlices(SCENES);
    });

    for (let index = 0; index < SCENES; index++) {
      const title = `scene-${index}`;
      it.concurrent(title, async () => {
        const scene = drawScene(index);
        // Several clusters need a core for themselves, so only the search plays them side by side.
        const isCompared = scene.nodes === 1 || CASES > 1;
        const comparison = new Comparison(scene, isCompared ? releases : [], PRESENT);
        const print = async () => [
          stringify(scene, { collectionStyle: 'flow', lineWidth: 200 }),
          ...(await comparison.diagnosis()),
          `replay: ${replayOf(title)}`,
        ];
        try {
          const faults = await comparison.play();
          for (const note of comparison.notes) console.log(`${title}: ${note}`);
          expect(faults, faults.join('\n')).toEqual([]);
        } catch (error) {
          console.error([title, ...(await print())].join('\n'), error);
          throw error;
        } finally {
          await comparison.close();
        }
      });
    }
  },
);
