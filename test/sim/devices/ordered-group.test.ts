/** Restarts of the members of an `$oshare` group on three whole nodes, with drawn threads, ranges and delays. */
import { afterEach, it } from 'vitest';
import { OrderedPool } from '../../support/cluster/ordered-pool.js';
import { cutAllClients } from '../../support/e2e/client/client.js';
import { LONG } from '../../support/e2e/tiers.js';
import { cases, randomFor } from '../../support/seed.js';
import { drawWorld, formAndSplit } from '../../support/sim/devices/drawn-world.js';
import type { WholeNode } from '../../support/sim/devices/node.js';
import { targetOf } from '../../support/sim/devices/wire.js';

afterEach(cutAllClients);

for (let run = 0; run <= cases(10); run++)
  it(
    `an ordered group keeps each publisher's order through restarts, run ${run}`,
    run === 0 ? {} : LONG,
    async () => {
      const random = randomFor(`ordered group ${run}`);
      const world = drawWorld(random.u32(), 3, {});
      const { clock, nodes, size } = world;
      const isBack = (one: WholeNode) => one.isReady && one.hostList.hosts.length === size - 1;
      const kill = async (at: number) => {
        const start = world.kill(nodes[at]!);
        return async () => {
          start();
          while (!nodes.every(isBack)) await clock.sleep(100);
        };
      };
      formAndSplit(world, 'm', 'm');
      const pool = new OrderedPool({ clock, size, targetAt: at => targetOf(nodes[at]!), kill }, random);
      await clock.drive(pool.play(run % 2 === 0 ? 10_000 : 40_000));
    },
  );
