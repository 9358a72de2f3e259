/** A user, a key, a rule and a ban change while one node cannot hear of it. That node never acts on the old records. */
import { rmSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { placesOf, useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { attempt, connackCode, connect, unique } from '../../support/e2e/client/client.js';
import { expectReplicated, expectWhole } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const SERVER_UNAVAILABLE = 0x88;
const NOT_AUTHORIZED = 0x87;
const PASSWORD = 'secret';
const STORED = { 'auth.anonymous': false, 'auth.login': '[{kind: users}]', 'auth.rights': '[{kind: rules}]' };

describe.skipIf(await lacksNamespaces())('a node acts on nothing that was revoked', () => {
  const cluster = useNetnsCluster(STORED, 4);
  const operator = () => cluster.nodes[0]!;
  const victim = () => cluster.nodes[3]!;

  const login = (username: string) => ({ version: 5, username, password: PASSWORD }) as const;
  const codeOf = async (user: string) => connackCode(await attempt(cluster.targetOf(victim()), login(user)));
  const change = (method: 'POST' | 'PUT' | 'DELETE', path: string, body?: object) =>
    eventually(() => operator().ask(method, `/api/v1/${path}`, body));
  const setRule = (user: string, permission: string) =>
    change('PUT', `access-rules/users/${user}`, { rules: [{ permission, action: 'all', topic: '#' }] });

  async function maySubscribe(user: string): Promise<boolean> {
    const client = await attempt(cluster.targetOf(victim()), login(user));
    return connackCode(client) === 0 && (await client.subscribe('t'))[0] !== NOT_AUTHORIZED;
  }

  /** Grants four rights, and waits until they work on the victim. */
  async function grant() {
    await expectWhole(cluster.nodes);
    await expectReplicated(cluster.nodes);
    const [kept, deleted, banned, denied, name] = Array.from({ length: 5 }, () => unique('u'));
    for (const user of [kept, deleted, banned, denied])
      await change('PUT', `users/${user}`, { password: PASSWORD });
    await setRule(denied, 'allow');
    const { secret } = await change('POST', 'keys', { name, role: 'administrator' });
    const ask = (...request: Parameters<NetnsNode['ask']>) =>
      victim()
        .ask(request[0], request[1], request[2], `${name}:${secret}`)
        .then(
          () => true,
          () => false,
        );
    /** Returns the names of the rights that work. */
    const working = async () => {
      const rights = {
        user: codeOf(deleted).then(code => code === 0),
        ban: codeOf(banned).then(code => code === 0),
        rule: maySubscribe(denied),
        key: ask('POST', '/api/v1/keys', { name: unique('k'), role: 'administrator' }),
      };
      const works = await Promise.all(Object.values(rights));
      return Object.keys(rights).filter((_, at) => works[at]);
    };
    await eventually(async () => expect(await working()).toEqual(['user', 'ban', 'rule', 'key']));
    return {
      kept,
      working,
      async revoke() {
        await change('DELETE', `users/${deleted}`);
        await change('POST', 'bans', { kind: 'user', who: banned });
        await setRule(denied, 'deny');
        await change('DELETE', `keys/${name}`);
      },
      /** Tries the revoked rights without a pause, until the victim is ready and admits the remaining user. */
      async expectRevoked() {
        const seen: string[] = [];
        await eventually(async () => {
          seen.push(...(await working()));
          await victim().ask('GET', '/api/v5/status?format=json');
          expect(await codeOf(kept)).toBe(0);
        });
        expect([...seen, ...(await working())]).toEqual([]);
        expect(await ask('GET', '/api/v1/keys')).toBe(false);
      },
    };
  }

  const untilLost = () =>
    eventually(async () =>
      expect((await operator().members()).lost).toMatchObject([{ name: victim().name }]),
    );

  /** A node changes records only if it reaches the leader of their range. */
  async function takeLeadershipFrom({ name }: NetnsNode): Promise<void> {
    const isOwn = (store: { name: string }) => store.name.endsWith(`@${name}`);
    await operator().ask('POST', '/kv/balancers', { name: 'leader-spread', running: false });
    await eventually(async () => {
      const { ranges } = await operator().ask<RangesReport>('GET', '/kv/ranges');
      const { id, leader, members } = ranges.find(({ service }) => service === 'map')!;
      const other = members.find(member => member.role === 'voter' && !isOwn(member))!;
      if (isOwn(leader!)) await operator().ask('POST', '/kv/transfer', { range: id, to: other.name });
      expect(isOwn(leader!)).toBe(false);
    });
  }

  it('while it was paused, even for clients that have waited in its sockets', async () => {
    const rights = await grant();
    const held = await connect(cluster.targetOf(victim()), login(rights.kept));
    victim().signal('SIGSTOP');
    await untilLost();
    await rights.revoke();
    const waiting = rights.working();
    await operator().members();
    victim().signal('SIGCONT');
    expect(await waiting).toEqual([]);
    await rights.expectRevoked();
    await held.ping();
  });

  it('while it was cut off', async () => {
    const rights = await grant();
    await cluster.isolate([victim()]);
    await eventually(async () => expect(await codeOf(rights.kept)).toBe(SERVER_UNAVAILABLE));
    await rights.revoke();
    expect(await rights.working()).toEqual([]);
    await cluster.network.heal();
    await rights.expectRevoked();
  });

  it('on a node from which it alone was cut off', async () => {
    const rights = await grant();
    await takeLeadershipFrom(victim());
    await cluster.network.cut(placesOf([victim()]), placesOf([operator()]));
    await rights.revoke();
    await eventually(async () => expect(await rights.working()).toEqual([]));
  });

  it.each([
    ['restarting', false],
    ['joining with an empty disk', true],
  ])('while it was %s', async (_, isEmptied) => {
    const rights = await grant();
    await victim().stop();
    if (isEmptied) rmSync(victim().dataDir, { recursive: true });
    await rights.revoke();
    await victim().start();
    await rights.expectRevoked();
  });
});
