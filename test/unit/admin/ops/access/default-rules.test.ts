/** Stored rules on a node whose chain of rights does not name them. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { accessFindings } from '../../../../../src/admin/ops/access/doctor.js';
import { ruleRoutes } from '../../../../../src/admin/ops/access/routes.js';
import type { RuleSources } from '../../../../../src/admin/ops/access/settings.js';
import { unmatchedRoutes } from '../../../../../src/admin/ops/access/unmatched-routes.js';
import { parseRule } from '../../../../../src/broker/auth/chain/rule-lines.js';
import { openAuth } from '../../../../../src/broker/auth/io/open-auth.js';
import { loadConfig } from '../../../../../src/broker/config/config.js';
import { authSettingsOf } from '../../../../../src/broker/config/listeners.js';
import { applyAccess } from '../../../../../src/broker/records/access.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { type Identity, permitAll } from '../../../../../src/common/plugin/plugin.js';
import { call, SILENT } from '../../../../support/unit/admin/api/calls.js';
import { ruleSources } from '../../../../support/unit/admin/ops/access/sources.js';
import { fileWith } from '../../../../support/unit/broker/auth/chain/rig.js';

const TOPICS = ['public', 'private', 'other'];

async function start(values: Record<string, unknown> = {}, changes: Partial<RuleSources> = {}) {
  const config = loadConfig({ set: [], env: {}, values });
  const records = new Records(undefined, SILENT);
  const sources = ruleSources(records, { usesRulesByDefault: () => true, ...changes });
  const first = await openAuth(authSettingsOf(config), {
    ...sources.env,
    random: { u32: () => 0 },
    log: SILENT,
  });
  onTestFinished(() => first.close());
  records.onChange = change => applyAccess(first.stored, [change]);
  const routes = [...ruleRoutes(sources), ...unmatchedRoutes(sources)];
  const authorizer = async () => {
    const auth = await first.reopen(authSettingsOf(config));
    onTestFinished(() => auth.close());
    return auth.byListener.get('tcp')!.authorizer;
  };
  return {
    authorizer,
    findings: () => accessFindings(config, records).map(({ what }) => what),
    set: (lines: string[], force?: boolean, query = {}) =>
      call(routes, 'PUT /api/v1/access-rules/all', { body: { rules: lines.map(parseRule), force }, query }),
    /** Sets the rules of a subject such as `all`, `users/ann` or `all-tenants/all`. */
    setFor(subject: string, lines: string[], request = {}) {
      const [, path = subject, name] = /^(.*s)\/(?!all$)(\w+)$/.exec(subject) ?? [];
      const body = { rules: lines.map(parseRule) };
      const route = `PUT /api/v1/access-rules/${path}${name === undefined ? '' : '/:name'}`;
      return call(routes, route, { params: name === undefined ? {} : { name }, body, ...request });
    },
    send: (route: string, request = {}) => call(routes, route, request),
    remove: () => call(routes, 'DELETE /api/v1/access-rules/all'),
    /** Stores a list as release 0.11.0 did. */
    inherit(...lines: string[]) {
      const list = { tenant: 'default', kind: 'all', name: '', rules: lines.map(parseRule), changedAtMs: 0 };
      records.cache('$records/rules/default/all/', JSON.stringify(list));
    },
    async allowed(more: Partial<Identity> = {}) {
      const identity = { tenant: 'default', user: 'ann', clientId: 'c', attributes: {}, ...more };
      const hook = await authorizer();
      return TOPICS.filter(
        topic => hook.mayPublish(identity, topic, 0, false) && hook.maySubscribe(identity, topic, 0),
      );
    },
  };
}

describe('without a source of rights', () => {
  it('a denial applies alone, and leaves no cost behind', async () => {
    const node = await start();
    await node.set(['deny all private']);
    expect(await node.allowed()).toEqual(['public', 'other']);
    await node.remove();
    expect(await node.authorizer()).toBe(permitAll);
  });

  it('the first allow denies unmatched topics in its tenant, also after its deletion', async () => {
    const node = await start();
    await node.set(['allow all public']);
    expect([await node.allowed(), await node.allowed({ tenant: 'acme' })]).toEqual([['public'], TOPICS]);
    await node.remove();
    expect([await node.allowed(), node.findings()]).toEqual([
      [],
      [expect.stringContaining('No client can publish')],
    ]);
  });

  it('an inherited allow restricts nobody, even if it is stored again, until that is forced', async () => {
    const node = await start();
    node.inherit('allow all public');
    expect([await node.allowed(), node.findings()]).toEqual([
      TOPICS,
      [expect.stringContaining('restrict nobody')],
    ]);
    const lines = ['deny all private', 'allow all public'];
    expect((await node.set(lines)).body).toMatchObject({
      warnings: [expect.stringContaining('acl unmatched deny')],
    });
    expect(await node.allowed()).toEqual(['public', 'other']);
    await node.set(lines, true);
    expect([await node.allowed(), node.findings()]).toEqual([['public'], []]);
  });

  it('an inherited allow does not widen the rules of a token', async () => {
    const node = await start({ 'auth.login': [{ kind: 'jwt', secret: 's'.repeat(32) }] });
    node.inherit('deny all private', 'allow all #');
    const grant = { link: '', source: '', peer: { remoteAddress: '', commonName: '' } };
    const rules = [parseRule('allow all public')!];
    expect(await node.allowed({ grant: { ...grant, rules } })).toEqual(['public']);
    expect(await node.allowed({ grant })).toEqual(['public', 'other']);
  });

  it('a lock-out needs force, and a dry run stores nothing', async () => {
    const lockOut = {
      kind: 'locks-out',
      what: 'clients',
      subject: '',
      text: 'Out.',
      needsForce: true,
    } as const;
    // The second change is the beginning of the denial.
    const node = await start({}, { forecast: async changes => (changes.length > 1 ? [lockOut] : []) });
    expect((await node.set(['allow all public'])).status).toBe(409);
    expect((await node.set(['allow all public'], true, { dryRun: 'true' })).status).toBe(200);
    expect(await node.allowed()).toEqual(TOPICS);
    expect((await node.set(['deny all private'])).status).toBe(200);
    await node.set(['allow all public'], true);
    expect((await node.set(['allow all other'])).status).toBe(200);
  });
});

it('beside an ACL file, the stored rules deny but do not allow', async () => {
  const node = await start({ 'auth.aclFile': fileWith('user ann\ntopic public\ntopic private\n') });
  await node.set(['deny all private', 'allow all other']);
  expect([await node.allowed(), node.findings()]).toEqual([
    ['public'],
    [expect.stringContaining('Only the denials')],
  ]);
});

it('a listener with rights of its own stays exempt', async () => {
  const node = await start({ 'listeners.tcp.auth.rights': [] });
  await node.set(['deny all private', 'allow all public']);
  expect(await node.authorizer()).toBe(permitAll);
});

describe('rules for all tenants', () => {
  const ALL = 'all-tenants/all';
  const ACME = { tenant: 'acme' };
  const BOUND = { caller: { name: 'key', role: 'administrator', ...ACME } };

  it('restrict every tenant, also after their deletion, and a tenant may add to them or narrow them', async () => {
    const node = await start();
    await node.setFor(ALL, ['allow all public']);
    expect([await node.allowed(), await node.allowed(ACME)]).toEqual([['public'], ['public']]);
    await node.setFor('all', ['deny all public', 'allow all other'], BOUND);
    expect([await node.allowed(), await node.allowed(ACME)]).toEqual([['public'], ['other']]);
    await node.send(`DELETE /api/v1/access-rules/${ALL}`);
    expect([await node.allowed(), node.findings()]).toEqual([[], []]);
  });

  it('deny whatever a tenant allows, and whatever names it gives its users', async () => {
    const node = await start();
    await node.setFor(ALL, ['deny all private']);
    expect(await node.allowed(ACME)).toEqual(['public', 'other']);
    for (const subject of ['all', 'users/ann', 'clients/c'])
      await node.setFor(subject, ['allow all #'], BOUND);
    await node.setFor('all-tenants/users/ann', ['allow all #']);
    expect(await node.allowed(ACME)).toEqual(['public', 'other']);
    await node.setFor(ALL, ['allow all public', 'deny all #']);
    expect(await node.allowed(ACME)).toEqual(['public']);
  });

  it('reach the clients that are connected', async () => {
    const node = await start();
    await node.setFor(ALL, ['deny all private']);
    const hook = await node.authorizer();
    const identity = { ...ACME, user: 'ann', clientId: 'c', attributes: {} };
    const [version, before] = [hook.version, hook.mayPublish(identity, 'other', 0, false)];
    await node.setFor('all-tenants/users/ann', ['deny all other']);
    expect([
      before,
      hook.changedFor!(identity, version),
      hook.mayPublish(identity, 'other', 0, false),
    ]).toEqual([true, true, false]);
  });

  it('can be neither changed nor read with the key of a tenant', async () => {
    const node = await start();
    await node.setFor(ALL, ['deny all private']);
    expect((await node.setFor(ALL, ['allow all #'], BOUND)).status).toBe(403);
    expect((await node.send(`DELETE /api/v1/access-rules/${ALL}`, BOUND)).status).toBe(403);
    expect((await node.send('GET /api/v1/access-rules', BOUND)).body).toMatchObject({
      items: [],
      warnings: [expect.stringContaining('Rules for all tenants apply too')],
    });
  });

  it('are not stored if the request names a tenant', async () => {
    const node = await start();
    expect((await node.setFor(ALL, ['deny all #'], { query: ACME })).status).toBe(400);
    expect((await node.setFor('all', ['deny all #'], { query: { tenant: '*' } })).status).toBe(400);
    expect(await node.allowed()).toEqual(TOPICS);
  });
});

describe('a return to allowing unmatched topics', () => {
  const ALLOW = 'DELETE /api/v1/access-rules/unmatched';
  const DENY = 'PUT /api/v1/access-rules/unmatched';
  const ACME = { tenant: 'acme' };

  it('opens the topics that begin with $ too, and leaves no cost behind', async () => {
    const node = await start();
    await node.set(['allow all public']);
    await node.remove();
    expect((await node.send(ALLOW)).status).toBe(200);
    expect(await node.authorizer()).toBe(permitAll);
  });

  it('keeps the denials, and lasts through further rules until it is ended', async () => {
    const node = await start();
    await node.send(ALLOW);
    await node.set(['deny all private', 'allow all public'], true);
    expect([await node.allowed(), node.findings()]).toEqual([
      ['public', 'other'],
      [expect.stringContaining('restrict nobody')],
    ]);
    await node.send(DENY);
    expect([await node.allowed(), node.findings()]).toEqual([['public'], []]);
  });

  it("by a tenant's key reaches no other tenant, and does not lift the denial for all", async () => {
    const node = await start();
    const caller = { name: 'key', role: 'administrator', ...ACME };
    const statusOf = async (query = {}) => (await node.send(ALLOW, { caller, query })).status;
    await node.set(['allow all public']);
    await node.setFor('all', ['allow all public'], { caller });
    expect([await statusOf({ scope: 'default' }), await statusOf({ scope: '' })]).toEqual([403, 403]);
    expect((await node.send(DENY, { caller, body: { scope: '' } })).status).toBe(403);
    expect(await statusOf()).toBe(200);
    expect([await node.allowed(ACME), await node.allowed()]).toEqual([TOPICS, ['public']]);
    const { body } = await node.send('GET /api/v1/access-rules/unmatched', { caller });
    expect(body).toMatchObject({ tenants: [], allowing: ['acme'] });
    await node.setFor('all-tenants/all', ['allow all other']);
    expect([await statusOf(), await node.allowed(ACME)]).toEqual([409, ['public', 'other']]);
  });

  it('for all tenants does not open one that has relied on their denial', async () => {
    const node = await start();
    await node.setFor('all-tenants/all', ['allow all other']);
    await node.set(['allow all public']);
    const { body } = await node.send(ALLOW, { query: { scope: '' } });
    expect(body).toEqual({ warnings: [expect.stringMatching(/still deny .*: default/)] });
    expect([await node.allowed(ACME), await node.allowed()]).toEqual([TOPICS, ['public', 'other']]);
  });
});
