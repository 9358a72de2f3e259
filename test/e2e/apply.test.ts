/** `shoalmq export` and `shoalmq apply` on one node, and the versions of stored settings. */
import { createHmac } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { type ClientRequest, createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { callPages } from '../../src/admin/api/io/client.js';
import { makeChanges } from '../../src/program/cli/setup/apply.js';
import { SetupDocument } from '../../src/program/cli/setup/document.js';
import { setupSchema } from '../../src/program/cli/setup/kinds.js';
import { planChanges } from '../../src/program/cli/setup/plan.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { blocks } from '../support/markdown.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0, 'log.level': 'info' } });
const api = new ApiClient(broker);

const EXAMPLE = blocks('docs/fleet.md', 'yaml')[1]!;
const SECRETS = { BACKEND_PASSWORD: 'open sesame', HOOK_TOKEN: 't0ken' };
const EXPORTED_SECRETS = { BRIDGES_HOOK_HEADERS_AUTHORIZATION: 'Bearer t0ken' };
const KEY = 'k'.repeat(32);
const DENIAL = { permission: 'deny', action: 'all', topic: 'secret/#' };
const NO_DIFFERENCES = 'there are no differences\n';

function run(args: string[], input = '', env: NodeJS.ProcessEnv = { ...SECRETS, ...EXPORTED_SECRETS }) {
  return runInProcess(
    [...args, '--set', `node.dataDir=${broker.settings()['node.dataDir']}`],
    broker.dataDir,
    input,
    env,
  );
}

const apply = (text: string, ...options: string[]) => run(['apply', '-', ...options], text);
const exported = async (...options: string[]) => (await run(['export', ...options])).stdout;

function planOf(text: string, options = {}) {
  const document = new SetupDocument('file', text, {});
  return planChanges(document, document.parse(setupSchema), { port: api.port, ...options });
}

async function applied(text: string, ...options: string[]): Promise<string> {
  const { code, stdout, stderr } = await apply(text, ...options);
  expect(code, stderr).toBe(0);
  return stdout;
}

describe('rules that a file has together', () => {
  afterEach(async () => void (await applied('{}', '--prune', '--yes')));
  const list = (client: string) => `  - { client: ${client}, rules: [allow all ${client}/#] }\n`;

  it('of many new tenants are checked with one request', async () => {
    const others = Array.from({ length: 20 }, (_, at) => `  - { tenant: t${at}, rules: [allow all a] }\n`);
    const text = `accessRules:\n${others.join('')}${list('lamp')}`;
    const paths: string[] = [];
    const note = (message: unknown) => paths.push((message as { request: ClientRequest }).request.path);
    subscribe('http.client.request.start', note);
    await applied(text, '--dry-run').finally(() => unsubscribe('http.client.request.start', note));
    expect(paths.filter(path => path.endsWith('/check'))).toHaveLength(1);
    const pump = await connect(broker, { version: 5, clientId: 'pump' });
    expect(await apply(text, '--yes')).toMatchObject({
      code: 1,
      stdout: expect.stringContaining('lock out 1 connected client, such as pump'),
      stderr: expect.stringContaining('add --force'),
    });
    await pump.disconnect();
  });

  it('are refused before any change if they lock a client out, and are stored if another list allows it', async () => {
    const [lamp] = await Promise.all(
      ['lamp', 'pump'].map(async clientId => {
        const client = await connect(broker, { version: 5, clientId });
        await client.subscribe(`${clientId}/set`);
        return client;
      }),
    );
    const refused = await apply(`tenants: { first: {} }\naccessRules:\n${list('lamp')}`);
    expect(refused.stdout).toMatch(/lock out 1 connected client, such as pump/);
    expect(await exported()).toBe('{}\n');
    await applied(`accessRules:\n${list('lamp')}${list('pump')}`);
    await api.send('POST /api/v1/publish', { topic: 'lamp/set', payload: 'on' });
    await lamp!.expect('publish', { topic: 'lamp/set' });
    expect((await apply('{}', '--prune')).stdout).toContain('No allow rule remains');
    await applied('{}', '--prune', '--yes');
    expect(await exported()).toBe('unmatchedTopics:\n  - deny: true\n');
    expect((await apply('unmatchedTopics: [{ deny: false }]')).code).toBe(1);
    await applied('unmatchedTopics: [{ deny: false }]', '--yes');
    expect(await exported()).toBe('{}\n');
    await applied('unmatchedTopics: [{ deny: true }]', '--force');
  });
});

describe('settings that were stored through the API', () => {
  afterEach(async () => void (await applied('{}', '--prune', '--yes')));
  const store = async (path: string, body: object) => {
    const response = await api.send(`PUT /api/v1/${path}`, body);
    expect(response.status, response.body.error).toBe(200);
  };
  const env = new Proxy<NodeJS.ProcessEnv>(
    {},
    { get: (_, name) => (/^AUTH_/.test(String(name)) ? KEY : undefined) },
  );
  const applyWithKey = async (text: string) => {
    const { code, stdout, stderr } = await run(['apply', '-'], text, env);
    expect(code, stderr).toBe(0);
    return stdout;
  };

  it('keep the clients of a chain connected, although the export writes its values in another form', async () => {
    await store('definitions/chains/login', {
      links: [{ kind: 'jwt', secret: KEY, audience: ['mqtt'], claims: { b: 'x', a: 'y' } }],
    });
    const signed = [{ alg: 'HS256' }, { sub: 'ann', aud: 'mqtt', a: 'y', b: 'x', exp: 2 ** 32 }]
      .map(part => Buffer.from(JSON.stringify(part)).toString('base64url'))
      .join('.');
    const password = `${signed}.${createHmac('sha256', KEY).update(signed).digest('base64url')}`;
    const client = await connect(broker, { version: 5, username: 'ann', password });
    const text = await exported();
    expect(await applyWithKey(text)).toBe(NO_DIFFERENCES);
    await applyWithKey(text.replace(/( +)audience/, '$1jwksRefreshSeconds: 7\n$&'));
    const { chains } = (await api.send('GET /api/v1/definitions')).body;
    expect(JSON.stringify(chains)).toContain('"audience":["mqtt"],"claims":{"b":"x","a":"y"}');
    await client.subscribe('still/connected');
  });

  it('keep the structure and the types of a body, and show none of its texts and numbers', async () => {
    const user = { name: `$${'{username}'}`, password: `$${'{password}'}`, key: KEY };
    const body = { pin: 73914682, digits: '73914682', user, list: [true, null, '', KEY, -0.5] };
    await store('definitions/chains/login', {
      links: [{ kind: 'http', url: 'http://127.0.0.1:1', body }],
      force: true,
    });
    const text = await exported();
    const shown = JSON.stringify((await api.send('GET /api/v1/definitions')).body);
    expect(text + shown).not.toMatch(new RegExp(`${KEY}|73914682`));
    const applyWithPin = (pin: string) =>
      run(['apply', '-'], text, {
        AUTH_LOGIN_1_BODY_PIN: pin,
        AUTH_LOGIN_1_BODY_DIGITS: '73914682',
        AUTH_LOGIN_1_BODY_USER_KEY: KEY,
        AUTH_LOGIN_1_BODY_LIST_4: KEY,
        AUTH_LOGIN_1_BODY_LIST_5: '-0.5',
      });
    expect(await applyWithPin('73914682')).toMatchObject({ code: 0, stdout: NO_DIFFERENCES });
    for (const pin of ['sesame', '007', '12345678901234567891']) {
      const { stderr } = await applyWithPin(pin);
      expect(stderr).toMatch(/line \d+: auth.login\[0\].body.pin must be a number/);
      expect(stderr).not.toContain(pin);
    }
  });

  it("lose a tenant's own archive limits with --prune, also if its recording has ended", async () => {
    await store('archive', { filters: ['a/#'], keepDays: 30 });
    await store('archive?tenant=quiet', { keepDays: 2 });
    expect(await applied('{}', '--prune', '--yes')).toContain('keepDays: 30 -> (default)');
    expect(await exported()).not.toContain('archive');
    expect(await apply('{}')).toMatchObject({ stdout: NO_DIFFERENCES, stderr: '' });
  });

  it('keep a tenant whose name looks like a merge key', async () => {
    await store('tenants/%3C%3C', { quotas: { connectionsMax: 7 } });
    expect(await applied(await exported(), '--prune')).toBe(NO_DIFFERENCES);
  });

  it('keep the denials for a whole name, or show that they end', async () => {
    await store('access-rules/users/far%2Fbob', { rules: [DENIAL] });
    const text = await exported();
    expect(text).toContain('wholeNameTenant: default');
    await applied('{}', '--prune', '--yes');
    await applied(text);
    const [item] = (await api.send('GET /api/v1/access-rules')).body.items;
    await store('access-rules/users/bob', item);
    expect(await exported()).toBe(text);
    expect(await applied(text.replace(/ +wholeNameTenant.*\n/, ''), '--dry-run')).toContain(
      '- wholeNameTenant',
    );
    expect((await apply(text.replace('Tenant: default', 'Tenant: other'))).stderr).toMatch(
      /line 2: .*must be that tenant/,
    );
    const bound = await api.newKey('far', 'administrator', 'far');
    const put = (name: string) => bound.send(`PUT /api/v1/access-rules/users/${name}`, item);
    expect([(await put('bob')).status, (await put('eve')).status]).toEqual([200, 403]);
  });

  it('are taken back as rules for all tenants only if they are such rules', async () => {
    await store('access-rules/all-tenants/all', { rules: [DENIAL] });
    const [item] = (await api.send('GET /api/v1/access-rules')).body.items;
    await store('access-rules/all-tenants/all', item);
    expect(
      (await api.send('PUT /api/v1/access-rules/all-tenants/all', { ...item, tenant: 'a' })).status,
    ).toBe(400);
  });
});

describe('a file that cannot be applied as it is written', () => {
  it.each([
    [
      'unmatchedTopics: [{ tenant: old, deny: false }]\naccessRules: [{ allTenants: true, rules: [allow all a] }]',
      [],
      'none can be an exception',
    ],
    ['tenants: { acme: {} }', ['--tenant', 'acmee'], 'no settings of the tenant "acmee"'],
    ['archive: { keepDays: 30 }', [], 'limits that apply to no tenant'],
  ])('is refused: %s', async (text, options, message) =>
    expect(await apply(text, '--check', ...options)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(message),
    }),
  );

  it('is not blamed for a request that has timed out', async () => {
    const busy = createServer((_, response) => response.writeHead(408, { Connection: 'close' }).end());
    onTestFinished(() => void busy.close());
    await once(busy.listen(0, '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${(busy.address() as AddressInfo).port}`;
    await expect(callPages({ ...api.port, url }, 'GET /api/v1/tenants', {})).rejects.toMatchObject({
      code: 'SHOAL_ADMIN_UNREACHABLE',
      message: expect.stringContaining('has timed out'),
    });
  });

  it('is refused while planning if the node refuses the settings of its archive', async () => {
    const text = "archive: { filters: ['$SYS/brokers/#'] }";
    const before = await exported();
    expect((await apply(text, '--check')).code).toBe(2);
    expect(await exported()).toBe(before);
    const refusing = createServer(async ({ method, url }, response) => {
      const { status, body } =
        method === 'GET'
          ? await api.send(`GET ${url}`)
          : { status: 200, body: { differences: [{ title: 'archive', error: 'not possible' }] } };
      response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
    });
    onTestFinished(() => void refusing.close());
    await once(refusing.listen(0, '127.0.0.1'), 'listening');
    const port = { ...api.port, url: `http://127.0.0.1:${(refusing.address() as AddressInfo).port}` };
    await expect(planOf(text, { port })).rejects.toThrow(/line 1: .*not possible/);
  });
});

describe("the manual's example", () => {
  it('is applied with its bridge paused, and exported without secrets or defaults', async () => {
    expect((await apply(EXAMPLE, '--check')).code).toBe(2);
    const shown = await applied(EXAMPLE);
    expect(shown).toContain('retainedBytesMax: 50MiB');
    expect((await api.send('GET /api/v1/bridges')).body.items).toMatchObject([{ state: 'paused' }]);
    const text = await exported();
    expect(shown + text).not.toMatch(/sesame|t0ken|argon2/);
    expect(text).not.toMatch(/paused|qos|attemptsMax|deadLetterTopic|bytesMax: 1073/);
    expect(text).toContain('retainedBytesMax: 50MiB');
    expect(await exported('--users')).toContain('hash: $argon2id$');
  });

  it('changes nothing a second time, nor do its exports', async () => {
    const client = await connect(broker, {
      version: 5,
      username: 'acme/backend',
      password: SECRETS.BACKEND_PASSWORD,
    });
    const texts = [EXAMPLE, await exported(), await exported('--users'), await exported('--tenant', 'acme')];
    for (const text of texts) expect(await applied(text, '--prune')).toBe(NO_DIFFERENCES);
    expect(broker.log()).not.toContain('"audit":true');
    await client.subscribe('still/connected');
  });

  it.each([
    ['a byte order mark', `\ufeff${EXAMPLE}`],
    ['a no-break space', EXAMPLE.replace('allTenants: ', 'allTenants:\u00a0')],
    ['CRLF', EXAMPLE.replaceAll('\n', '\r\n')],
    [
      'wider indentation',
      EXAMPLE.replace(/^( +)(- )?/gm, (_, blanks, dash) => blanks + blanks + (dash ? '-   ' : '')),
    ],
    [
      'a default that is written down',
      EXAMPLE.replace('    tenant: acme\n    topics', '    lingerMs: 0s\n$&'),
    ],
    [
      'an anchor',
      EXAMPLE.replace('- tenant: acme', '- tenant: &customer acme').replace(
        '{ tenant: acme, filter',
        '{ tenant: *customer, filter',
      ),
    ],
  ])('means the same with %s', async (_, text) =>
    expect(await applied(text, '--check')).toBe(NO_DIFFERENCES),
  );

  it.each([
    [
      'connectionsMax',
      'conectionsMax',
      /line 3: tenants.acme.quotas.conectionsMax is not a key, did you mean connectionsMax\?/,
    ],
    ['user: backend', 'user:', /line 8: accessRules\[1\].user has no value/],
    ["['allow all #']", '\n      - allow all #', /line 10: .* needs quotes if its topic begins with #/],
    ['keepDays: 30', 'keepDays: 0', /line 25: archive.tenants\[0\].keepDays must be at least 1/],
    ['HOOK_TOKEN', 'OTHER', /line 19: .* needs the environment variable OTHER/],
    ['BACKEND_PASSWORD', 'backend_password', /line 11: .* only the form .*, in capitals, is replaced/],
    [
      '    headers',
      '    caFile: ca.pem\n    headers',
      /line 19: the bridge hook is refused: .* takes no caFile/,
    ],
    ["'jobs/#'", 'other', /line 21: .* has the filter jobs\/#, which cannot change/],
    ['allow all #', 'Allow all Home', /line 9: .* must be a rule/],
    ['meter-', 'meter-*', /line 23: the overdue rule .* is refused/],
    ['  acme:', '\tacme:', /line 2: /],
  ])('names the line of fault %#, and changes nothing', async (right, wrong, message) => {
    const { code, stderr } = await apply(EXAMPLE.replace('1000', '7').replace(right, wrong));
    expect([code, stderr]).toEqual([1, expect.stringMatching(message)]);
    expect((await api.send('GET /api/v1/tenants/acme')).body.quotas.connectionsMax).toBe(1000);
  });

  it('is not pruned by the empty file of a failed export', async () =>
    expect((await apply('# nothing\n', '--prune', '--yes')).stderr).toContain('line 1: the file is empty'));

  it('notices another secret, without showing it', async () => {
    const { stdout } = await run(['apply', '-', '--check'], EXAMPLE, {
      BACKEND_PASSWORD: 'n3w',
      HOOK_TOKEN: 'n3w',
    });
    expect(stdout).toMatch(/~ user "backend".*~ bridge hook\n {4}headers: a secret changes/s);
    expect(stdout).not.toContain('n3w');
  });

  it('does not overwrite a change that is made after the differences were found', async () => {
    const text = 'tenants: { acme: { quotas: { connectionsMax: 5 } } }';
    const plan = await planOf(text);
    await api.send('PUT /api/v1/tenants/acme', { quotas: { connectionsMax: 6 } });
    await expect(makeChanges(plan, { port: api.port })).rejects.toThrow(
      /made 0 of 1 change.*somebody else has changed/,
    );
    expect((await api.send('GET /api/v1/tenants/acme')).body.quotas.connectionsMax).toBe(6);
    await applied(EXAMPLE);
  });

  it('stops at a loss that was not shown, and names only that one', async () => {
    await api.send('PUT /api/v1/tenants/late', {});
    const { stages, ...plan } = await planOf('tenants: { acme: {} }', { prune: true });
    const deletion = stages.flat().filter(({ title }) => title === 'tenant "late"');
    await api.send('POST /api/v1/publish?tenant=late', { topic: '$delayed/3600/a', payload: 'x', qos: 1 });
    await expect(makeChanges({ ...plan, stages: [deletion] }, { port: api.port })).rejects.toThrow(
      /has further consequences now: Deletes 1 delayed message of the tenant "late"$/,
    );
    await api.send('DELETE /api/v1/tenants/late');
  });

  it('says what an interrupted run has done, and a second run finishes', async () => {
    const text = 'tenants: { north: {} }\ndevices: { rules: [{ tenant: north, exempt: true }] }';
    const plan = await planOf(text);
    const output = [process.stdout, process.stderr].map(stream =>
      vi.spyOn(stream, 'write').mockReturnValue(true),
    );
    onTestFinished(() => void vi.restoreAllMocks());
    const interrupt = () => process.listeners('SIGINT').at(-1)!('SIGINT');
    subscribe('http.client.request.start', interrupt);
    const making = makeChanges(plan, { port: api.port }).finally(() =>
      unsubscribe('http.client.request.start', interrupt),
    );
    await expect(making).rejects.toThrow('made 1 of 2 changes, and stopped because it was interrupted');
    expect(output[0]!.mock.calls).toEqual([['added the tenant "north"\n']]);
    expect(await applied(text)).toContain('made 1 change');
  });

  it.each([
    ['tenants', 'tenants/acme'],
    ['access-rules?tenant=acme', 'access-rules/users/backend'],
    ['overdue-rules', 'overdue-rules'],
    ['archive', 'archive'],
    ['queues', 'queues/crew'],
    ['definitions', 'definitions/bridges/hook'],
    ['definitions#chains', 'definitions/chains/login'],
  ])('takes an item of GET %s back with PUT, unless If-Match names another version', async (list, path) => {
    const before = await exported();
    const { body } = await api.send(`GET /api/v1/${list.split('#')[0]}`);
    const [item] = body.items ?? body[list.split('#')[1] ?? 'bridges'];
    const put = (version: string) => api.send(`PUT /api/v1/${path}`, item, { 'If-Match': `"${version}"` });
    for (const version of ['other', 'none'])
      expect(await put(version)).toMatchObject({ status: 412, body: { version: item.version } });
    expect((await put(item.version)).status).toBe(200);
    expect(await exported()).toBe(before);
  });

  it('deletes the retained record of a bridge with the bridge', async () => {
    await applied("bridges: { far: { url: 'mqtt://127.0.0.1:1', topics: [{ filter: a }] } }");
    await api.send('POST /api/v1/publish', {
      topic: '$bridge/far/retained',
      payload: '{}',
      qos: 1,
      retain: true,
    });
    const status = () => api.status('GET /api/v1/retained/message?topic=$bridge/far/retained');
    expect(await status()).toBe(200);
    await api.send('DELETE /api/v1/definitions/bridges/far');
    expect(await status()).toBe(404);
  });

  it('deletes only with --prune, and counts the losses first', async () => {
    for (const topic of ['jobs/1', 'devices/d/up/1', '$delayed/3600/later'])
      await api.send('POST /api/v1/publish?tenant=acme', { topic, payload: 'x', qos: 1 });
    expect(await applied('{}')).toMatch(
      /^there are no differences, except \d+ stored settings that the file lacks/,
    );
    await eventually(async () =>
      expect(await applied('tenants: { acme: {} }', '--prune', '--dry-run')).toMatch(
        /Deletes 1 job of the queue crew.*the bridge hook drops 1 message/s,
      ),
    );
    // The archive gets its messages in the background, and consent covers only the kinds of losses that were shown.
    await eventually(async () =>
      expect(await applied('{}', '--prune', '--dry-run')).toContain('1 archived message'),
    );
    const { code, stdout, stderr } = await apply('{}', '--prune');
    expect([code, stderr]).toEqual([1, expect.stringContaining('add --yes')]);
    expect(stdout).toMatch(
      /1 delayed message .*1 archived message .*1 bridge or sink .*: hook.*1 message that waits for a bridge or sink .*1 job queue .*: crew.*1 job .*1 user .*1 access rule .*1 overdue rule/s,
    );
    await applied('{}', '--prune', '--yes');
    expect(await exported()).toBe('unmatchedTopics:\n  - allTenants: true\n    deny: true\n');
  });
});
