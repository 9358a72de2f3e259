/** Each node has two stores on one small disk, and one of them keeps a log for an absent node. */
import { expect, it } from 'vitest';
import type { ClusterHost } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Ledger } from '../../support/long/procedures/ledger.js';
import { lacksRoot, Site } from '../../support/long/procedures/site.js';
import { rangesOf, spreadSessions } from '../../support/long/spread.js';

/** Puts the clients before "m" into the first store of each node, and the others into the second. */
async function separateStores(host: ClusterHost): Promise<void> {
  await spreadSessions(host, { '': ['a', 'b', 'c'], m: ['a', 'b', 'c'] });
  await eventually(async () => {
    for (const [at, { id, members, state }] of (await rangesOf(host)).entries()) {
      expect(state).toBe('well');
      const from = members.find(({ name }) => !name.startsWith(`apply-${at}@`))?.name;
      if (from) await host.ask('POST', '/kv/move', { range: id, from, to: from.replace(/\d/, `${at}`) });
      expect(from).toBeUndefined();
    }
  });
}

it.skipIf(lacksRoot())("a kept log takes no room from the queues of the node's other store", async () => {
  const site = new Site({ diskMib: 300, set: { 'threads.apply': 2 } });
  const [a, , c] = await site.start();
  await separateStores(a);
  const backlog = await Ledger.open('backlog', site);
  const traffic = await Ledger.open('live', site);
  const other = await Ledger.open('other', site);
  await backlog.fill(75);
  await c.broker.stop();
  await traffic.pass(70);
  await other.fill(30);
  await c.broker.launch();
  await other.fill(4);
  for (const ledger of [backlog, other]) await ledger.expectAll();
});
