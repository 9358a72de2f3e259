/** The data directory of a stopped node is imported into a running node, also for a tenant with its own store group. */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it } from 'vitest';
import { EVERYWHERE, expectRestored, expectStored } from '../../support/cluster/stored/contents.js';
import { unpack } from '../../support/cluster/stored/data.js';
import { connect } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { dataOf, openAlone, openCluster, refused, run, scratchFolder } from '../../support/long/backups.js';

let folder: string;
beforeEach(() => {
  folder = scratchFolder();
});

describe('the data directory of a stopped node', () => {
  it.each(['1', '2'])('is imported into a running one, storage version %s', async name => {
    const oldDir = join(folder, 'old');
    unpack(name, oldDir);
    const broker = await openAlone();
    await run(broker, 'import', oldDir);
    await expectStored(broker, name, 0);
    // A second import finds everything present and changes nothing.
    expect(await run(broker, 'import', oldDir)).toContain('Nothing was changed');
    await expectStored(broker, name, 1);
  });

  it('is imported into a cluster when this release has written it', async () => {
    const source = await openAlone('2');
    await expectStored(source, '2', 0);
    const hosts = await openCluster([undefined, undefined]);
    expect(await refused(hosts[1]!.broker, 'import', dataOf(source))).toContain('SHOAL_DATA_DIR_LOCKED');
    await source.kill9();
    await run(hosts[1]!.broker, 'import', dataOf(source));
    await expectStored(hosts[0]!.broker, '2', 1);
    await expectStored(hosts[1]!.broker, '2', 2);
  });

  it('does not overwrite existing sessions and retained messages, but adds the queued messages that match', async () => {
    const oldDir = join(folder, 'old');
    unpack('2', oldDir);
    const broker = await openAlone();
    const options = { version: 5, clean: false, expiry: 600, clientId: EVERYWHERE } as const;
    const client = await connect(broker, options);
    await client.subscribe(`${EVERYWHERE}/all`, { qos: 1 });
    await client.disconnect();
    const publisher = await connect(broker, { version: 5 });
    await publisher.publish(`${EVERYWHERE}/all`, 'ours', { qos: 1, retain: true });
    await run(broker, 'import', oldDir);
    await publisher.publish(`${EVERYWHERE}/2`, 'not subscribed to', { qos: 1 });
    const back = await connect(broker, options);
    expect(back.connack.sessionPresent).toBe(true);
    expect(await back.receiveTexts(2)).toEqual(['ours', 'for all, at 2']);
    await back.expectNoMore();
    await publisher.subscribe(`${EVERYWHERE}/all`);
    expect(await publisher.receiveTexts(1)).toEqual(['ours']);
  });
});

describe('a tenant with stores of its own', () => {
  it('is restored and imported into the group that the new cluster has for it', async () => {
    const file = join(folder, 'all');
    const first = await openAlone('2', { 'storage.groups': 'gold' });
    await run(first, 'traffic', 'place', 'default', 'gold');
    await run(first, 'backup', file);
    const second = await openAlone(undefined, { 'storage.groups': 'silver' });
    await run(second, 'traffic', 'place', 'default', 'silver');
    await run(second, 'restore', file);
    await expectRestored(second, '2', 0);
    await first.stop();
    const third = await openAlone();
    await run(third, 'import', dataOf(first));
    await expectStored(third, '2', 0);
  });

  it('is refused by a node that lacks its group, which also refuses to make an incomplete backup', async () => {
    const first = await openAlone(undefined, { 'storage.groups': 'gold' });
    await run(first, 'traffic', 'place', 'default', 'gold');
    await eventually(async () => expect(first.log()).toContain('a tenant has been moved'));
    await first.stop();
    const second = await openAlone(dataDir => cpSync(dataOf(first), dataDir, { recursive: true }));
    await expect(connect(second, { version: 5, expiry: 60 })).rejects.toThrow();
    expect(await refused(second, 'backup', join(folder, 'all'))).toContain('no such group');
    expect(second.log()).toContain('add them to storage.groups');
  });
});
