/**
 * What the node says that a change of settings would cost, against what it does cost. The generated changes take the kinds of
 * settings from the table of routes, and their values from the schemas, so a new kind needs only its definition.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { z } from 'zod';
import { routeTable } from '../../src/admin/api/table.js';
import type { Consequence } from '../../src/admin/control/consequences.js';
import type { Setting } from '../../src/admin/control/setting.js';
import { secretOf } from '../../src/broker/auth/io/password-edit.js';
import { isObject } from '../../src/common/base/json.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { RequestGenerator } from '../support/e2e/api-requests.js';
import { useBroker } from '../support/e2e/broker.js';
import { connect, cutAllClients } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { cases, randomFor } from '../support/seed.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });
const api = new ApiClient(broker);

const ROUTES = await routeTable({ context: { use: () => ({}) } } as never);
const SETTINGS = [...new Set(ROUTES.flatMap(({ setting }) => (setting as Setting) ?? []))];
const [HASH, OTHER_HASH] = await Promise.all(['sesame', 'other'].map(text => secretOf(text, 'argon2')));
const DENIED = 0x87;

const SETUP = `
auth: { login: [{ kind: users }] }
tenants: { acme: {} }
users: [{ tenant: acme, name: ann, hash: '${HASH}' }, { tenant: acme, name: bob, hash: '${HASH}' }]
accessRules:
  - { allTenants: true, rules: ['deny publish c/#'] }
  - { tenant: acme, rules: ['deny publish a/secret', 'allow all a/#', 'allow all c/#'] }
  - { tenant: acme, user: bob, rules: ['allow all b/#'] }
bridges: { hook: { tenant: acme, url: 'http://127.0.0.1:1', topics: [{ filter: data }] } }
queues: { crew: { tenant: acme, filter: data } }
devices: { rules: [{ tenant: acme, prefix: lamp, periodSeconds: 1h }] }
archive: { tenants: [{ tenant: acme, filters: [data] }] }
`;

function run(line: string, input = '', ...rules: string[]) {
  const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
  return runInProcess([...line.split(' '), ...rules, ...node], broker.dataDir, input);
}

async function applied(text: string, options = '--prune --yes --force'): Promise<string> {
  const { code, stdout, stderr } = await run(`apply - ${options}`, text);
  expect(code, stderr).toBe(0);
  return stdout;
}

const get = async (path: string) => (await api.send(`GET /api/v1/${path}`)).body;
const publish = (topic: string, more = {}) =>
  api.send('POST /api/v1/publish?tenant=acme', { topic, payload: 'x', qos: 1, ...more });
const logIn = (user: string, clientId: string, more = {}) =>
  connect(broker, { version: 5, username: `acme/${user}`, password: 'sesame', clientId, ...more });

afterAll(async () => void (await applied('{}')));

/** Counts the tenant's data by the nouns of the consequences. */
async function dataOf(): Promise<Record<string, number>> {
  const { items } = await get('clients?tenant=acme');
  const queued = (id: string) => items.find(({ clientId }) => clientId === id)?.queuedMessages ?? 0;
  return {
    jobs: queued('$bridge/queue/crew'),
    backlogMessages: queued('$bridge/hook'),
    queuedMessages: queued('sleeper'),
    storedSessions: items.filter(({ clientId }) => clientId === 'sleeper').length,
    retainedMessages: (await get('retained?tenant=acme')).items.length,
    delayedMessages: (await get('delayed?tenant=acme')).items.length,
    archivedMessages: (await get('archive/count?tenant=acme')).messages,
  };
}

let jobCount = 0;

/** Restores the setup, adds data, and connects two clients. Each has subscribed and published to its topic. */
async function prepare() {
  cutAllClients();
  await applied(SETUP);
  await api.send('PUT /api/v1/tenants/acme', { suspended: false });
  const sleeper = await eventually(() => logIn('ann', 'sleeper', { clean: false, expiry: 3_600 }));
  await sleeper.subscribe('a/sleeper', { qos: 1 });
  await sleeper.disconnect();
  const payload = `job ${jobCount++}`;
  for (const topic of ['data', 'a/sleeper', '$delayed/3600/later']) await publish(topic, { payload });
  await publish('kept', { retain: true });
  // The archive records in order, so it then has the messages of earlier tests too.
  await eventually(async () =>
    expect(JSON.stringify(await get('archive/messages?tenant=acme&filter=data'))).toContain(btoa(payload)),
  );
  const pairs = [
    ['ann', 'lamp', 'a/1'],
    ['bob', 'pump', 'b/1'],
  ].map(async ([user, clientId, topic]) => {
    const client = await logIn(user, clientId);
    const works = async () => {
      const [granted] = await client.subscribe(topic, { qos: 0 });
      return granted < 0x80 && (await client.publish(topic, '', { qos: 1 })) < 0x80;
    };
    expect(await works()).toBe(true);
    return () => works().catch(() => false);
  });
  return Promise.all(pairs);
}

/** Returns the topics of the setup's denials to which some client can publish. */
async function liftedTopics(): Promise<string[]> {
  const lifted: string[] = [];
  for (const [user, clientId] of [
    ['ann', 'lamp'],
    ['bob', 'pump'],
  ]) {
    const client = await logIn(user, clientId).catch(() => undefined);
    for (const topic of ['a/secret', 'c/1'])
      if (((await client?.publish(topic, '', { qos: 1 }).catch(() => DENIED)) ?? DENIED) < 0x80)
        lifted.push(topic);
  }
  return lifted;
}

describe.each(SETTINGS.map(setting => [setting.record.name, setting] as const))(
  'a generated change of the kind %s',
  (kind, setting) => {
    const random = randomFor(`consequences of ${kind}`);
    const texts = ['#', 'a/#', 'a/1', 'a/secret', 'b/#', 'c/#', 'data', OTHER_HASH];
    const generator = new RequestGenerator(random, texts, 0);
    const schema = z.toJSONSchema(setting.schema, { io: 'input', unrepresentable: 'any' });
    const examples = setting.schema.meta()?.examples as object[] | undefined;
    const resolved = JSON.parse(JSON.stringify(schema), (_, one) =>
      one?.$ref ? schema.$defs![one.$ref.split('/').at(-1)] : one,
    );
    /** A change of few keys is likely to have no consequences. A low rate only slows clients down, which a test cannot wait for. */
    const thinned = (value: unknown): unknown => {
      if (!isObject(value)) return value;
      const entries = Object.entries(value).filter(([key]) => !key.includes('PerSecond'));
      return Object.fromEntries(
        random.sample(entries, Math.min(entries.length, 2)).map(([key, inner]) => [key, thinned(inner)]),
      );
    };

    /** Returns a change that the node would make. Every third one is a deletion. */
    async function generate(round: number) {
      const stored = (await get(`setup/${kind}`)).items.map(({ tenant, name }) => ({ tenant, name }));
      const others = ['', 'all/', 'user/ann', 'client/lamp', 'rights'].flatMap(name =>
        ['acme', ''].map(tenant => ({ tenant, name })),
      );
      return eventually(async () => {
        const isDeletion = round % 3 === 1;
        const key = random.pick(isDeletion || random.chance(0.6) ? stored : others);
        const example = examples && {
          ...random.pick(examples),
          ...(kind === 'bridge' && { tenant: 'acme' }),
        };
        const changes = Array.from({ length: example || isDeletion ? 1 : 30 }, () => ({
          kind,
          key,
          value: isDeletion ? undefined : (example ?? thinned(generator.value(resolved))),
        }));
        const { differences } = (await api.send('POST /api/v1/setup/check', { changes })).body;
        const found = changes.find((_, at) => differences[at].changedKeys);
        expect(found).toBeDefined();
        return found!;
      });
    }

    it.each(Array.from({ length: cases(2) }, (_, round) => round))(
      'costs only what was listed: %i',
      async round => {
        const clients = await prepare();
        const change = await generate(round);
        const before = await dataOf();
        const consequences: Consequence[] = (await api.send('POST /api/v1/setup/change?dryRun=true', change))
          .body.consequences;
        const what = JSON.stringify([change, consequences]);
        const lists = (wanted: Consequence['kind']) => consequences.some(one => one.kind === wanted);
        if (consequences.some(({ isStated }) => !isStated))
          expect(await api.status('POST /api/v1/setup/change?accept=', change), what).toBe(409);
        expect(await dataOf(), what).toEqual(before);

        const made = await api.send(
          `POST /api/v1/setup/change?accept=${consequences.map(({ id }) => id)}`,
          change,
        );
        expect(made.status, `${what} ${made.body.error}`).toBe(200);
        const countOf = (noun: string) =>
          consequences.find(
            one => one.kind === 'deletes' && one.what.replace(/^messages$/, 'backlogMessages') === noun,
          )?.count ?? 0;
        const isImmediate = change.value === undefined || !lists('deletes');
        const left = Object.entries(before).map(([noun, count]) => [noun, count - countOf(noun)]);
        if (isImmediate)
          await eventually(async () => expect(await dataOf(), what).toEqual(Object.fromEntries(left)));
        const lockedOut = async () =>
          (await Promise.all(clients.map(works => works()))).filter(works => !works).length;
        const counted = consequences.find(one => one.what === 'connectedClients')?.count;
        if (kind === 'rules')
          await eventually(async () => expect(await lockedOut(), what).toBe(counted ?? 0));
        else if (consequences.length === 0) expect(await lockedOut(), what).toBe(0);
        if (!lists('lifts')) expect(await liftedTopics(), what).toEqual([]);
      },
    );
  },
);

describe('consent', () => {
  it('covers a queue that has grown, but no queue that is new', async () => {
    await prepare();
    const idsOf = (all: Consequence[]) => all.map(({ id }) => id).join();
    const shown = (await api.send('DELETE /api/v1/tenants/acme?dryRun=true')).body.consequences;
    await api.send('PUT /api/v1/queues/late?tenant=acme', { filter: 'late' });
    const { status, body } = await api.send(`DELETE /api/v1/tenants/acme?accept=${idsOf(shown)}`);
    expect([status, body.error]).toEqual([409, expect.stringContaining('crew, late')]);
    await publish('data');
    expect((await api.send(`DELETE /api/v1/tenants/acme?accept=${idsOf(body.consequences)}`)).body).toEqual({
      deleted: true,
    });
  });

  it('covers twice the count that it has seen, and no more', async () => {
    await prepare();
    const path = 'DELETE /api/v1/queues/crew?tenant=acme';
    const [{ id, count }] = (await api.send(`${path}&dryRun=true`)).body.consequences;
    for (let added = 0; added <= count; added++) await publish('data');
    const { status, body } = await api.send(`${path}&accept=${id}`);
    expect([status, body.consequences]).toMatchObject([409, [{ what: 'jobs', count: 2 * count + 1 }]]);
    for (let added = 0; added <= 2 * count; added++) await publish('data');
    expect(await api.status(`${path}&accept=${body.consequences[0].id}`)).toBe(204);
  });

  it('to a lower expiry ends the sessions that were announced, each at its time', async () => {
    await prepare();
    const sleeper = async () => (await api.send('GET /api/v1/clients/sleeper?tenant=acme')).body;
    const { disconnectedAtMs, queuedMessages, subscriptionCount } = await sleeper();
    const lower = (sessionExpirySecondsMax: number) =>
      api.send('PUT /api/v1/tenants/acme', { limits: { sessionExpirySecondsMax }, force: true });
    const present = await logIn('ann', 'present', { clean: false, expiry: 3_600 });
    expect((await lower(600)).body.warnings).toBeUndefined();
    const kept = {
      disconnectedAtMs: expect.closeTo(disconnectedAtMs, -2),
      queuedMessages,
      subscriptionCount,
    };
    expect(await sleeper()).toMatchObject({ ...kept, expirySeconds: 600 });
    await present.ended();
    expect((await get('clients/present?tenant=acme')).expirySeconds).toBe(3_600);
    await lower(1);
    await eventually(async () => expect(await dataOf()).toMatchObject({ storedSessions: 0 }));
    expect((await dataOf()).jobs).toBeGreaterThan(0);
  });

  it('is needed by each command for the list that apply shows', async () => {
    await prepare();
    for (const [line, file] of [
      ['acl delete --all-tenants', SETUP.replace(/.*allTenants.*\n/, '')],
      ['queues delete crew --tenant acme', SETUP.replace(/^queues.*/m, '')],
      [
        'tenants set acme limits.sessionExpirySecondsMax=60',
        SETUP.replace('acme: {}', 'acme: { limits: { sessionExpirySecondsMax: 60 } }'),
      ],
    ]) {
      const [single, whole] = [await run(line), await run('apply - --prune', file)];
      expect([single.code, whole.code]).toEqual([1, 1]);
      expect(whole.stdout.match(/^! .*/gm)).toEqual(single.stderr.match(/^! .*/gm)!.map(String));
    }
    expect(await applied(SETUP)).toBe('there are no differences\n');
  });

  it('is not needed to add a denial, or an exception to a final denial of everything', async () => {
    const [worksForAnn] = await prepare();
    expect(await run('acl set --tenant acme --user ann', '', 'deny all a/1')).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('lock out 1 connected client, such as lamp'),
    });
    await eventually(async () => expect(await worksForAnn()).toBe(false));
    await applied(SETUP.replace("'allow all c/#'", "$&, 'deny all #'"));
    expect((await run('acl set --tenant acme --user eve', '', 'allow publish e/#')).code).toBe(0);
    expect(
      (await run('acl set --tenant acme --user eve', '', 'allow publish e/#', 'allow all a/#')).code,
    ).toBe(1);
  });

  it('is needed for a source that comes before the stored denials', async () => {
    await applied(SETUP);
    const links = [{ kind: 'http', url: 'http://127.0.0.1:1' }, { kind: 'rules' }];
    const liftsOf = async (links: object[]) =>
      (
        await api.send('PUT /api/v1/definitions/chains/rights?dryRun=true', { links })
      ).body.consequences.filter(({ kind }) => kind === 'lifts');
    expect([await liftsOf(links), await liftsOf(links.toReversed())]).toMatchObject([
      [{ names: ['the stored rules'] }],
      [],
    ]);
  });
});

describe('apply', () => {
  it('prunes the users that a file has listed, and names the others', async () => {
    await applied(SETUP);
    await api.send('POST /api/v1/users/import', {
      users: ['imported', 'equal', 'other'].map(name => ({ tenant: 'acme', name, hash: HASH })),
    });
    const withEqual = SETUP.replace('users: [', '$&{ tenant: acme, name: equal, password: sesame }, ');
    expect(await applied(withEqual, '--check')).toBe('there are no differences\n');
    await applied(withEqual, '--yes');
    await api.send('PUT /api/v1/users/bob?tenant=acme', { password: 'changed' });
    await applied(
      SETUP.replace('users: [', `$&{ tenant: acme, name: other, hash: '${OTHER_HASH}' }, `),
      '--yes',
    );
    const file = SETUP.replace(/^users: .*/m, 'users: []');
    expect(await applied(file, '--check')).toBe(
      'there are no differences, except 4 stored settings that the file lacks\n',
    );
    expect(await run('apply - --prune', file)).toMatchObject({
      stdout: expect.stringContaining(
        'stops working for 4 users in the tenant "acme": ann, bob, equal, other',
      ),
      stderr: expect.stringMatching(/--prune keeps 1 stored user .*"imported"/),
    });
    await applied(file);
    expect((await get('users')).items).toMatchObject([{ name: 'imported' }]);
    expect((await run('apply -', 'users: []')).stderr).toBe('');
  });

  it('says that users have no effect only if that holds after its last change', async () => {
    await applied('{}');
    const withoutChain = SETUP.replace(/^auth.*/m, '');
    for (const [file, options, warns] of [
      [SETUP, '--dry-run', false],
      [withoutChain, '--dry-run', true],
      [SETUP, '--yes --force', false],
      [withoutChain.replace(HASH, OTHER_HASH), '--prune --yes --force', true],
    ] as const)
      expect((await run(`apply - ${options}`, file)).stderr.includes('users have no effect'), options).toBe(
        warns,
      );
  });

  it('warns in a dry run of rules that do nothing, and of a renamed sink', async () => {
    await applied(SETUP);
    const rules = "['deny all x/* y', 'deny all x deny all y', 'deny all x//y', 'allow publish c/1']";
    const file = SETUP.replace("['allow all b/#']", rules).replace('hook:', 'renamed:');
    const { stderr } = await run('apply - --prune --dry-run', file);
    for (const text of [
      'The wildcards are',
      'contains another rule',
      'empty level',
      'permits nothing',
      'has the target of the deleted bridge hook',
    ])
      expect(stderr).toContain(text);
  });

  it('waits for another run, so that one file is in force afterwards', async () => {
    const tenants = (count: number) =>
      Array.from({ length: 20 }, (_, at) => `t${at}: { quotas: { connectionsMax: ${count} } }`);
    const files = [1, 2].map(count => join(broker.dataDir, `race${count}.yaml`));
    for (const [at, file] of files.entries()) writeFileSync(file, `tenants: { ${tenants(at).join(', ')} }`);
    const outcomes = await Promise.all(files.map(file => api.run('apply', file)));
    expect(
      outcomes.map(({ code }) => code),
      outcomes.map(({ stderr }) => stderr).join(),
    ).toEqual([0, 0]);
    const quotas = (await get('tenants')).items.flatMap(({ quotas }) => quotas.connectionsMax ?? []);
    expect([quotas.length, new Set(quotas).size]).toEqual([20, 1]);
  });
});
