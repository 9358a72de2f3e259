/** An operator's view of clusters whose nodes have different modules, or are frozen. */
import { beforeAll, describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { clientsSuite } from '../../e2e/clients-suite.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import {
  BACKEND,
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  FRONTEND,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Operator, pathOf } from '../../support/e2e/operator.js';

describe('a node with the api module alone', () => {
  const hosts: ClusterHost[] = [];
  const operator = new Operator({
    get port() {
      return hosts[3].port;
    },
  });
  beforeAll(async () => {
    const settings = {
      store: BACKEND,
      a: FRONTEND,
      b: { ...FRONTEND, 'rpc.groups': 'gold' },
      api: { ...FRONTEND, ...BACKEND },
    };
    for (const [name, set] of Object.entries(settings))
      hosts.push(await ClusterHost.make(name, hosts[0], set));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts.slice(0, 1), 1);
    await expectSessionDictionary(hosts);
    await eventually(() => operator.ask('GET /retained'));
  });
  stopAfterAll(() => hosts);
  clientsSuite(() => ({ node: at => hosts[1 + (at % 2)], operator }));

  it('lists and changes sessions on both sides of a split', async () => {
    const ids = ['split-a', 'split-m', 'split-z'];
    for (const clientId of ids)
      await (await connect(hosts[1].broker, { clientId, clean: false })).disconnect();
    const { ranges } = await hosts[0].ask<RangesReport>('GET', '/kv/ranges');
    const { id } = ranges.find(({ service }) => service === 'sessions')!;
    expect(await hosts[0].kv('split', `${id}`, 'default/split-m')).toMatchObject({ code: 0 });
    for (const clientId of ids) {
      await operator.sees(clientId, { disconnectedAtMs: expect.any(Number) });
      await operator.ask(`POST ${pathOf(clientId)}/subscribe`, {}, { subscriptions: [{ filter: 'split' }] });
    }
    expect(await operator.ids({ prefix: 'split-', limit: 2 })).toEqual(ids);
    expect((await operator.all('/receivers', { topic: 'split' })).map(({ clientId }) => clientId)).toEqual(
      ids,
    );
  });

  it('publishes through the nodes that the traffic directive names', async () => {
    const [, a, b, api] = hosts;
    const published = () => Promise.all([a, b].map(({ broker }) => broker.metric('shoalmq_publishes_total')));
    const publish = () => operator.ask('POST /publish', { tenant: 'acme' }, { topic: 't', payload: '' });
    const [first, second] = await published();
    await publish();
    expect(await published()).toEqual([first + 1, second]);
    expect(await api.traffic('set', 'acme', 'gold=1', '--service', 'messages')).toMatchObject({ code: 0 });
    await publish();
    expect(await published()).toEqual([first + 1, second + 1]);
  });

  it('names a frozen node, and does not take its clients for absent', async () => {
    const [, a, b] = hosts;
    const prefix = `${unique('frozen')}-`;
    await connect(a.broker, { clientId: `${prefix}a` });
    await connect(b.broker, { clientId: `${prefix}b`, clean: false });
    await connect(b.broker, { clientId: `${prefix}c` });
    b.signal('SIGSTOP');
    const [list, one, explained] = await Promise.all([
      operator.once('GET /clients', { prefix }),
      operator.once(`GET /clients/${prefix}c`),
      operator.once(`GET /clients/${prefix}c/explain`, { topic: 't' }),
    ]);
    expect(list.body.missing).toContain('b');
    expect(one.status).toBe(503);
    expect(explained.body).toMatchObject({ verdict: 'maybe', reason: 'node-missing' });
    // A busy machine may have silenced further nodes.
    if (list.body.missing.length === 1)
      expect(list.body.items).toMatchObject([
        { connection: { node: 'a' } },
        { clientId: `${prefix}b`, connected: true },
      ]);

    await eventually(async () => expect((await hosts[3].members()).lost).toMatchObject([{ name: 'b' }]));
    await eventually(async () => {
      expect((await operator.once('GET /clients', { prefix })).body.missing).toEqual(['b']);
      expect((await operator.once(`GET /clients/${prefix}c`)).status).toBe(404);
    });
  });
});
