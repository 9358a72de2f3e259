/** The doctor reports what is wrong on other nodes than the one that is asked. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { expectProblem, problemsOf } from '../../support/cluster/identity.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { SmallDisk } from '../../support/long/netns/small-disk.js';
import { lacks } from '../../support/requirements.js';

const brokers = useBrokers();

it('nodes that differ in limits or in the contents of access files are named', async () => {
  const a = await ClusterHost.make('a', undefined);
  const b = await ClusterHost.make('b', a, { 'limits.queueMessagesMax': 7, 'limits.connectionsMax': 100 });
  brokers.push(a.broker, b.broker);
  const aclOf = ({ dataDir }: ClusterHost) => join(dataDir, 'acl');
  for (const host of [a, b])
    host.broker.prepare = dataDir => {
      mkdirSync(dataDir);
      writeFileSync(aclOf(host), 'topic readwrite #\n');
      host.broker.changed = { 'auth.aclFile': aclOf(host) };
    };
  await startAll([a, b]);
  await expectWhole([a, b]);
  await eventually(async () => {
    const differences = (await a.findings()).filter(({ what }) => what.startsWith('The nodes'));
    expect(differences.map(({ what }) => what)).toEqual([
      'The nodes have different limits: limits.queueMessagesMax is not set on a and 7 on b.',
    ]);
  });
  writeFileSync(aclOf(b), 'topic read #\n');
  await expectProblem(a, /auth\.aclFile is a file with SHA-256 \w+ on a and a file with SHA-256 \w+ on b/);
  writeFileSync(aclOf(a), 'topic read #\n');
  expect((await problemsOf(b)).join()).not.toContain('auth.aclFile');
});

describe.skipIf(lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a small disk'))(
  'a full disk',
  () => {
    it('of another node is reported until it has room again', async () => {
      const disk = new SmallDisk();
      onTestFinished(() => disk.close());
      const a = await ClusterHost.make('a', undefined);
      const hosts = [
        a,
        await ClusterHost.make('b', a),
        await ClusterHost.make('c', a, { 'node.dataDir': disk.path }),
      ];
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated([a]);
      disk.fill();
      const sender = await connect(a.broker, { version: 5 });
      for (let n = 0; n < 20; n++)
        await sender.publish(`large/${n}`, Buffer.alloc(100_000), { qos: 1, retain: true });
      await expectProblem(a, /^Seen from c: The store of c .* is full/);
      disk.free();
      await eventually(async () => expect(await problemsOf(a)).toEqual([]));
    });
  },
);
