/** The message archive of three nodes. test/unit/integrations/archive/io/node-archive.test.ts lists whom it could harm. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { connect } from '../support/e2e/client/client.js';
import { type ClusterHost, expectWhole, useCluster } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { lacksProgram } from '../support/requirements.js';
import { randomFor } from '../support/seed.js';
import { faultsOf } from '../support/unit/integrations/archive/ledger.js';
import {
  expectRows,
  expectTexts,
  findAll,
  publishMixed,
  recordingSince,
  rowsInFiles,
  SteadyPublisher,
  sorted,
} from '../support/unit/integrations/archive/traffic.js';

const dirOf = ({ dataDir }: ClusterHost) => join(dataDir, 'archive');

describe.skipIf(lacksProgram('duckdb'))('the archive of a cluster', () => {
  const hosts = useCluster({ 'threads.mqtt': 1, 'archive.filters': '#', 'archive.fileSeconds': 2 });
  const apiOf = (at: number) => new ApiClient(hosts[at]!.broker);

  it('has each message once, also if other nodes receive it, in queries, exports and files', {
    tags: 'long',
  }, async () => {
    const fromMs = await recordingSince(apiOf(0), 3);
    for (const { broker } of hosts)
      await (await connect(broker, { version: 4 })).subscribe(['#', '$share/g/#']);
    const rows = await publishMixed(
      hosts.map(({ broker }) => broker),
      randomFor('archive of a cluster'),
    );
    await expectRows(apiOf(1), rows, fromMs);
    await eventually(async () => expect(sorted(await rowsInFiles(hosts.map(dirOf)))).toEqual(sorted(rows)));
  });

  it('names a stopped node, and has no gap after its return, when it applies the deletions that it has missed', async () => {
    const [api, absent] = [apiOf(0), hosts[2]!];
    const publishOnAbsent = (tenant: string, payload: string) =>
      apiOf(2).send(`POST /api/v1/publish?tenant=${tenant}`, { topic: 't', payload, qos: 1 });
    for (const tenant of ['leaving', 'staying']) {
      await api.send(`PUT /api/v1/archive?tenant=${tenant}`, { filters: ['#'] });
      await publishOnAbsent(tenant, 'old');
      await expectTexts(api, tenant, ['old']);
    }
    const publisher = new SteadyPublisher([absent.broker, hosts[1]!.broker]);
    await publisher.more(20);
    await absent.broker.stop();
    const { gaps } = await findAll(api, { fromMs: publisher.ledger[0]!.fromMs });
    expect(gaps).toContainEqual(
      expect.objectContaining({ nodes: [absent.name], fromMs: publisher.ledger[0]!.fromMs }),
    );
    await eventually(async () =>
      expect((await api.send('DELETE /api/v1/tenants/leaving')).body).toEqual({ deleted: true }),
    );
    await api.send('PUT /api/v1/archive?tenant=leaving', { filters: ['#'] });
    const deletion = await api.send(`DELETE /api/v1/archive/messages?tenant=staying&beforeMs=${Date.now()}`);
    expect(deletion.body).toEqual({ pending: [absent.name] });

    // The node has an outdated copy of the deletions at first.
    let isReady = false;
    const launching = absent.broker.launch().then(() => (isReady = true));
    const shown: string[] = [];
    while (!isReady)
      for (const tenant of ['leaving', 'staying']) shown.push(...(await findAll(api, { tenant })).texts);
    await launching;
    expect(shown).toEqual([]);
    await expectWhole(hosts);
    await eventually(() => {
      for (const tenant of ['leaving', 'staying'])
        expect(readdirSync(join(dirOf(absent), tenant))).toEqual(['_state.json']);
    });
    await publishOnAbsent('leaving', 'new');
    await expectTexts(api, 'leaving', ['new']);
    const found = await publisher.finish(api);
    expect([faultsOf(publisher.ledger, found), found.gaps]).toEqual([[], []]);
  });
});
