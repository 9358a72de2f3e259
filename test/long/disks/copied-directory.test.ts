/** A store runs in one process only. */
import { cpSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import {
  expectOutOfService,
  expectProblem,
  expectReady,
  expectRetained,
  launchUnready,
  problemsOf,
  startCopy,
  store,
  useHosts,
} from '../../support/cluster/identity.js';
import { expectReplicated, expectWhole } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const { make, clusterOf, brokers } = useHosts();

describe('a copy of a data directory', () => {
  it('is refused while the original runs, and takes its place at a new address when it is gone', async () => {
    const hosts = await clusterOf('a', 'b', 'c');
    const [a, , c] = hosts;
    const image = `${c.dataDir}-image`;
    await c.broker.stop();
    cpSync(c.dataDir, image, { recursive: true });
    await c.broker.launch();
    await expectReplicated(hosts);

    const copy = await startCopy('copy', image, a);
    brokers.push(copy.broker);
    await expectOutOfService(copy, /c \(127\.0\.0\.1:\d+\) runs the same store/);
    await expectProblem(c, /copy .* is refused, because it runs on a copy of the data directory of c /);
    await expectWhole(hosts);
    await expectReplicated(hosts);
    await store(c, 'c');
    for (const { broker } of hosts)
      expect(broker.log()).not.toMatch(/"host":"copy".*a host is in the cluster/);
    expect(await copy.broker.stop()).toEqual({ code: 0, signal: null });

    await c.broker.kill9();
    const moved = await make('moved', a);
    moved.broker.prepare = to => cpSync(c.dataDir, to, { recursive: true });
    await moved.broker.start();
    await expectWhole([hosts[0], hosts[1], moved]);
    await expectRetained(moved, 'a', 'c');
    await eventually(async () => expect((await problemsOf(a)).join()).not.toContain('lost'));
  });

  it('is refused by a single node', async () => {
    const [a] = await clusterOf('a');
    const image = `${a.dataDir}-image`;
    await a.broker.stop();
    cpSync(a.dataDir, image, { recursive: true });
    const copy = await make('copy', a);
    copy.broker.prepare = to => cpSync(image, to, { recursive: true });
    // The copy starts first, so only its seed shows that it is the newcomer.
    await copy.broker.start();
    launchUnready(a);
    await expectOutOfService(copy, /runs the same store/);
    await eventually(() => expectReady(a));
    await expectRetained(a, 'a');
  });
});
