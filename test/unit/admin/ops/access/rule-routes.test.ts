import { beforeEach, describe, expect, it } from 'vitest';
import { ruleRoutes, userRoutes } from '../../../../../src/admin/ops/access/routes.js';
import { StoredRules } from '../../../../../src/broker/auth/chain/stored-rules.js';
import { applyAccess, USER } from '../../../../../src/broker/records/access.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { TENANT } from '../../../../../src/broker/records/tenants.js';
import { NO_SETTINGS } from '../../../../../src/broker/tenants/settings.js';
import { call, SILENT } from '../../../../support/unit/admin/api/calls.js';
import { ruleSources } from '../../../../support/unit/admin/ops/access/sources.js';

const RULES = [
  { permission: 'allow', action: 'all', topic: 'status' },
  { permission: 'deny', action: 'all', topic: '#' },
];

let records: Records;
let rules: StoredRules;

beforeEach(() => {
  records = new Records(undefined, SILENT);
  rules = new StoredRules();
  records.onChange = change => applyAccess({ rules }, [change]);
});

async function send(route: string, request: object): Promise<unknown> {
  const sources = ruleSources(records);
  const routes = [...ruleRoutes(sources), ...userRoutes(sources)];
  return (await call(routes, route, { params: { name: 'site/pump' }, ...request })).body;
}

const put = (request = {}) =>
  send('PUT /api/v1/access-rules/users/:name', { body: { rules: RULES }, ...request });
const addUser = () => send('PUT /api/v1/users/:name', { body: { password: 'secret' } });
const addTenant = () =>
  records.update(TENANT, 'site', () => ({
    ...NO_SETTINGS,
    name: 'site',
    state: 'active' as const,
    changedAtMs: 0,
  }));

function verdicts(tenant = 'default', user = 'site/pump'): string {
  const identity = { tenant, user, clientId: 'c', attributes: {} };
  return ['status', 'valve']
    .map(topic => rules.check({ identity, action: 'publish', topic, qos: 0, retain: false }))
    .join(' ');
}

describe('rules for site/pump', () => {
  it('deny the whole name too, grant it nothing, and come with a warning', async () => {
    expect(await put()).toMatchObject({
      tenant: 'site',
      name: 'pump',
      warnings: [expect.stringContaining('"site/pump"')],
    });
    expect([verdicts('site', 'pump'), verdicts()]).toEqual(['allow deny', 'pass deny']);
    await send('PUT /api/v1/access-rules/all', { body: { rules: [{ ...RULES[0], topic: '#' }] } });
    expect(verdicts()).toBe('allow deny');
  });

  it('take their denials with them when they are deleted', async () => {
    await put();
    await send('DELETE /api/v1/access-rules/users/:name', {});
    expect(verdicts()).toBe('pass pass');
  });

  it.each([
    ['tenant', addTenant],
    ['user', addUser],
  ])('leave the whole name alone if the %s exists', async (_, add) => {
    await add();
    expect(await put()).toMatchObject({ warnings: undefined });
    expect(verdicts()).toBe('pass pass');
  });

  it('keep denying until a request names the tenant separately', async () => {
    await put();
    await addTenant();
    await put();
    expect(verdicts()).toBe('pass deny');
    await put({ params: { name: 'pump' }, query: { tenant: 'site' } });
    expect(verdicts()).toBe('pass pass');
  });

  it("stay within the tenant of the caller's key", async () => {
    await put({ caller: { name: 'key', role: 'administrator', tenant: 'site' } });
    expect([verdicts('site'), verdicts()]).toEqual(['pass deny', 'pass pass']);
  });
});

it('keeps the hash of a user whose present password is stored again', async () => {
  const store = async (password: string, scram: boolean) => {
    await send('PUT /api/v1/users/:name', { body: { password, scram } });
    return records.get(USER, 'site/pump')!;
  };
  const { hash } = await store('secret', false);
  const withScram = await store('secret', true);
  expect(withScram).toMatchObject({ hash, scram: expect.any(String) });
  expect(await store('secret', true)).toEqual(withScram);
  const changed = await store('other', true);
  expect([changed.hash === hash, changed.scram === withScram.scram]).toEqual([false, false]);
});
