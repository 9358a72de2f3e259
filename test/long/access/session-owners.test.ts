/** Tests on real clusters that a session belongs to its user on every node, also during an upgrade. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { attempt, connackCode, connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  FRONTEND,
  startAll,
  stopAfterAll,
  useCluster,
} from '../../support/e2e/cluster-host.js';
import { passwordsOf } from '../../support/e2e/config-file.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';

const ID_REFUSED = 2;
const folder = mkdtempSync(join(tmpdir(), 'shoalmq-owners-'));
const SETTINGS = { 'auth.passwordFile': join(folder, 'passwords') };
writeFileSync(SETTINGS['auth.passwordFile'], passwordsOf('ann', 'bob'));
afterAll(() => rmSync(folder, { recursive: true }));

const as = (username: string, clientId: string, clean: boolean) => ({
  username,
  password: 'pw',
  clientId,
  clean,
});
/** These are enough ids for each node to be the registrar of some. */
const idsOf = (name: string) => Array.from({ length: 8 }, (_, at) => `${name}-${at}`);

describe('three nodes', () => {
  const hosts = useCluster(SETTINGS);

  async function expectRefused(clientId: string): Promise<void> {
    for (const { broker } of hosts)
      for (const clean of [true, false])
        expect(connackCode(await attempt(broker, as('bob', clientId, clean)))).toBe(ID_REFUSED);
  }

  it('refuse another user while a clean session is connected, and admit it as soon as that has ended', async () => {
    for (const clientId of idsOf('clean')) {
      const owner = await connect(hosts[0]!.broker, as('ann', clientId, true));
      await expectRefused(clientId);
      await owner.ping();
      await owner.disconnect();
      await connect(hosts[1]!.broker, as('bob', clientId, true));
    }
  });

  it('keep a stored session for its user', async () => {
    const publisher = await connect(hosts[2]!.broker, as('bob', 'publisher', true));
    for (const clientId of idsOf('stored')) {
      const owner = await connect(hosts[0]!.broker, as('ann', clientId, false));
      await owner.subscribe(clientId, { qos: 1 });
      await expectRefused(clientId);
      await owner.disconnect();
      await publisher.publish(clientId, 'queued', { qos: 1 });
      await expectRefused(clientId);
      const resumed = await connect(hosts[1]!.broker, as('ann', clientId, false));
      expect(await resumed.receiveTexts(1)).toEqual(['queued']);
    }
  });
});

describe.skipIf(lacksCommit(PREVIOUS_RELEASE)).each([
  { that: 'has one of three replicas', own: {}, voters: 3 },
  { that: 'stores all sessions', own: FRONTEND, voters: 1 },
])('beside a node of the previous release that $that', ({ own, voters }) => {
  const hosts: ClusterHost[] = [];
  stopAfterAll(() => hosts);

  it('a user takes over its own sessions from any node, and another user from none', async () => {
    for (const name of ['a', 'b', 'c'])
      hosts.push(await ClusterHost.make(name, hosts[0], name === 'a' ? SETTINGS : { ...SETTINGS, ...own }));
    hosts[0]!.broker.cli = commandOf(PREVIOUS_RELEASE);
    await startAll(hosts);
    await expectReplicated(hosts, voters);
    await expectSessionDictionary(hosts);
    const will = { topic: 'gone', payload: Buffer.from('will'), qos: 1, retain: false } as const;
    for (const clientId of idsOf('mixed')) {
      let previous = await connect(hosts[2]!.broker, { ...as('ann', clientId, false), will });
      for (const { broker } of hosts) {
        const next = await connect(broker, { ...as('ann', clientId, false), will });
        expect(next.connack.sessionPresent).toBe(true);
        await previous.expectClosed();
        previous = next;
        expect(connackCode(await attempt(broker, as('bob', clientId, false)))).toBe(ID_REFUSED);
      }
    }
  });
});
