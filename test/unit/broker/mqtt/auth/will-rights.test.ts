import { describe, expect, it } from 'vitest';
import { secretOf } from '../../../../../src/broker/auth/io/password-edit.js';
import { restoreLogin, saveLogin } from '../../../../../src/broker/auth/saved-login.js';
import { BAN, type BanTarget, banId } from '../../../../../src/broker/records/bans.js';
import { prefixOf } from '../../../../../src/broker/records/records.js';
import { TENANT } from '../../../../../src/broker/records/tenants.js';
import { DROP, DROPS } from '../../../../../src/common/base/metrics.js';
import type { Grant, Identity } from '../../../../../src/common/plugin/plugin.js';
import { $, serve, startRig, startRulesRig } from '../../../../support/unit/broker/auth/chain/rig.js';

type Rig = Awaited<ReturnType<typeof startRulesRig>>;

const WILL = { topic: 'door', payload: 'gone', qos: 1, retain: true };
const DELAYED = { clientId: 'c', expiry: 600, will: { ...WILL, properties: { willDelayInterval: 5 } } };
const DENIED = DROPS + DROP.NOT_AUTHORIZED;

function ban(rig: Rig, target: BanTarget): void {
  const text = JSON.stringify({ ...target, reason: '', by: '', atMs: 0 });
  rig.broker.shards[0]!.server.records.bans.apply([[prefixOf(BAN) + banId(target), text]]);
}

/** Lets the delay pass, and waits until the will has been published or dropped. */
async function fateOf({
  broker,
  backend,
  until,
}: Pick<Rig, 'broker' | 'backend' | 'until'>): Promise<string> {
  broker.advance(7_000);
  return until(() => {
    const fates = [
      ...backend.receive().map(() => 'published'),
      ...Array(broker.counter(DENIED)).fill('dropped'),
    ];
    expect(fates).toHaveLength(1);
    return fates[0];
  });
}

async function connected(session: object, answer?: Parameters<typeof startRulesRig>[0]) {
  const rig = await startRulesRig(answer);
  rig.backend.subscribe('door');
  rig.grant('ann', 'allow publish door');
  return { rig, ann: await rig.login('ann', undefined, session) };
}

describe.each([
  ['a will', { will: WILL }],
  ['the will of a persistent session', { will: WILL, expiry: 600 }],
  ['a delayed will', DELAYED],
])('%s whose rule is removed', (_, session) => {
  it.each([
    [undefined, 'dropped'],
    ['deny', 'dropped'],
    ['allow', 'published'],
  ])('and whose next link says %s is %s', async (result, fate) => {
    const { rig, ann } = await connected(session, result === undefined ? undefined : () => result);
    rig.grant('ann');
    ann.cut();
    expect(await fateOf(rig)).toBe(fate);
  });

  it('is published if the rule has returned', async () => {
    const { rig, ann } = await connected(session);
    rig.grant('ann');
    rig.grant('ann', 'allow all door');
    ann.cut();
    expect(await fateOf(rig)).toBe('published');
  });
});

describe('a will that waits for its delay', () => {
  const suspended = JSON.stringify({ name: 'default', state: 'suspended', changedAtMs: 0 });

  it.each<[string, (rig: Rig, address: string) => void]>([
    ['its rule is removed', rig => rig.grant('ann')],
    ['its client id is banned', rig => ban(rig, { kind: 'clientId', who: 'c' })],
    ['its user is banned', rig => ban(rig, { kind: 'user', who: 'ann', tenant: 'default' })],
    ['its address is banned', (rig, who) => ban(rig, { kind: 'address', who })],
    [
      'its tenant is suspended',
      rig => rig.broker.shards[0]!.tenants.apply([[`${prefixOf(TENANT)}default`, suspended]]),
    ],
  ])('is dropped when %s, and frees its client id', async (_, revoke) => {
    const { rig, ann } = await connected(DELAYED);
    ann.cut();
    revoke(rig, ann.socket.remoteAddress);
    rig.broker.advance(7_000);
    expect([rig.broker.counter(DENIED), rig.broker.store.inbox.memory.firedWills.size]).toEqual([1, 0]);
    expect(rig.broker.store.retain.has('default', Buffer.from('door'))).toBe(false);
  });

  it('is published after bans of others', async () => {
    const { rig, ann } = await connected(DELAYED);
    ann.cut();
    ban(rig, { kind: 'clientId', who: 'c', tenant: 'other' });
    ban(rig, { kind: 'user', who: 'c' });
    expect(await fateOf(rig)).toBe('published');
  });

  it.each([
    ['deleted', 'dropped'],
    ['given another password', 'published'],
  ])('whose user is %s is %s', async (change, fate) => {
    const rig = await startRig({ login: [{ kind: 'users' }] });
    const users = rig.auth.stored.users!;
    const credentials = { hash: await secretOf('secret', 'argon2'), scram: undefined };
    for (const name of ['ann', 'backend']) users.set(name, credentials);
    const backend = await rig.login('backend', 'secret');
    backend.subscribe('door');
    (await rig.login('ann', 'secret', DELAYED)).cut();
    users.set('ann', change === 'deleted' ? undefined : { ...credentials, hash: `${credentials.hash}A` });
    expect(await fateOf({ ...rig, backend })).toBe(fate);
  });

  it('keeps the rules and attributes of its login', async () => {
    const acl = [{ permission: 'allow', action: 'all', topic: $('client_attrs.room') }];
    const { url } = await serve(() => ({ result: 'allow', acl, client_attrs: { room: 'door' } }));
    const rig = await startRulesRig(undefined, { login: [{ kind: 'http', url }] });
    rig.backend.subscribe('door');
    (await rig.login('ann', 'secret', DELAYED)).cut();
    expect(await fateOf(rig)).toBe('published');
  });
});

describe('while the server for rights is down', () => {
  it.each([
    ['unchanged', 'published'],
    ['changed', 'dropped'],
  ])('the will of a clean session with %s rules is %s', async (rules, fate) => {
    let answer: string | number = 'allow';
    const rig = await startRulesRig(() => answer);
    rig.backend.subscribe('door');
    const ann = await rig.login('ann', undefined, { will: WILL });
    answer = 503;
    if (rules === 'changed') rig.grant('ann');
    ann.cut();
    expect(await fateOf(rig)).toBe(fate);
  });

  it('a stored will waits for it', async () => {
    let failures = 3;
    const { rig, ann } = await connected({ will: WILL, expiry: 600 }, () => (failures-- > 0 ? 503 : 'allow'));
    rig.grant('ann');
    ann.cut();
    await rig.until(() => {
      rig.broker.advance(1_000);
      expect(rig.backend.receive()).toEqual(['gone']);
    });
    expect([failures, rig.broker.counter(DENIED)]).toEqual([-1, 0]);
  });
});

it('a saved login has none of the settings of its link', () => {
  const peer = { remoteAddress: '10.0.0.1', commonName: '' };
  const grant: Grant = { link: 'auth.login[0] (jwt)', source: '["secret","hunter2"]', peer };
  const names = { tenant: 't', user: 'u', clientId: 'c' };
  const identity: Identity = { ...names, attributes: { room: '7' }, grant };
  const text = saveLogin(identity, WILL);
  expect(text).not.toContain('hunter2');
  expect(restoreLogin(names, text)).toMatchObject({ ...identity, grant: { link: grant.link, peer } });
});
