/** The dry runs of the commands that delete, the rules that an operator types, and imported users. */

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { Command } from 'commander';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { commandLine } from '../../src/program/cli/command-line.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { freePort, useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });
const api = new ApiClient(broker);

async function run(line: string, ...more: string[]) {
  const node = line.startsWith('passwd')
    ? []
    : ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
  const outcome = await runInProcess([...line.split(' '), ...more, ...node], broker.dataDir, 'secret\n');
  expect(outcome.code, `${line}: ${outcome.stderr}`).toBe(0);
  return outcome;
}

describe('--dry-run', () => {
  beforeAll(async () => {
    const device = await connect(broker, { version: 4, clientId: 'lamp', clean: false });
    await device.subscribe('jobs/#', { qos: 1 });
    await device.disconnect();
    const topics = ['plant', ...Array.from({ length: 600 }, (_, at) => `test/${at}`)];
    const messages = topics.map(topic => ({ topic, payload: 'x', qos: 1, retain: true }));
    await api.send('POST /api/v1/publish/bulk', { messages });
    await run('acl set --user acme/bob', 'deny all a', 'allow all b');
    for (const line of [
      'queues set crew jobs/#',
      'publish jobs/1 x --qos 1',
      'publish $delayed/3600/later x --qos 1',
      `bridges set far url=mqtt://127.0.0.1:${await freePort()} --topic far`,
      'tenants set acme',
      'users set acme/bob --stdin',
      'keys create backend',
      'ban add address 203.0.113.0/24',
      'chains set rights rules',
      'passwd passwords ann --stdin',
    ])
      await run(line);
  });
  afterAll(async () => {
    for (const line of ['queues delete crew --yes', 'bridges delete far']) await run(line);
  });

  it.each([
    ['retained delete test/# --yes', '600 retained messages'],
    ['delayed delete --filter #', '1 delayed message'],
    ['queues delete crew', '1 queue, 1 job, 0 dead letters'],
    ['bridges delete far', '1 bridge, 0 messages'],
    ['clients kick lamp --end-session', '1 session, 1 subscription, 1 queued message'],
    [
      'tenants delete acme --yes',
      '1 tenant, 0 stored sessions, 0 queued messages, 0 retained messages, 0 delayed messages, 0 archived messages, ' +
        '0 bridges and sinks, 0 messages that wait for bridges and sinks, 0 job queues, 0 jobs, 0 dead letters, 1 user, ' +
        '2 access rules, 0 overdue rules, 0 bans, 0 API keys',
    ],
    ['users delete acme/bob', '1 user'],
    ['users delete bob', '0 users'],
    ['acl delete --user acme/bob', '2 rules'],
    ['acl delete --tenant acme', '0 rules'],
    ['keys delete backend', '1 key'],
    ['ban remove address 203.0.113.0/24', '1 ban'],
    ['ban remove address 203.0.113.0/24 --tenant acme', '0 bans'],
    ['chains delete rights --yes', '1 chain'],
    ['passwd passwords ann --delete', '1 user'],
  ])('of "%s" counts %s, and leaves them for a second run', async (line, counts) => {
    for (const _ of ['first', 'second'])
      expect((await run(line, '--dry-run')).stdout).toBe(`would delete ${counts}; nothing was changed\n`);
  });

  it('prints JSON', async () => {
    const { stdout } = await run('retained delete plant --dry-run --json');
    expect(JSON.parse(stdout)).toEqual({ wouldDelete: { retainedMessages: 1 } });
  });

  it('keeps a rule for overdue devices', async () => {
    await run('clients rules set meter- --period 1h');
    expect((await run('clients rules delete meter- --dry-run')).stdout).toMatch(/^would delete 1 rule;/);
    expect((await run('clients rules delete meter-')).stdout).toMatch(/is deleted/);
  });

  it('is an option of every command that deletes', () => {
    const below = (parent: Command): Command[] => parent.commands.flatMap(one => [one, ...below(one)]);
    const lacking = below(commandLine()).filter(
      one => /^(delete|remove)$/.test(one.name()) && !one.options.some(({ long }) => long === '--dry-run'),
    );
    expect(lacking.map(one => one.parent!.name())).toEqual([]);
  });
});

describe('a typed rule', () => {
  it('gets a warning if it ends with a blank, whose advice keeps the blank', async () => {
    const stored = async () =>
      (await api.send('GET /api/v1/access-rules')).body.items.find(({ name }) => name === 'carl').rules[0]
        .topic;
    const { stderr } = await run('acl set --user carl', 'allow publish lamp ');
    expect(await stored()).toBe('lamp');
    await run('acl set --user carl', /write '(.*)'/.exec(stderr)![1]);
    expect(await stored()).toBe('lamp ');
    await run('acl set --user carl', 'allow publish lamp');
  });

  beforeAll(async () => void (await run('chains set rights rules')));

  it('denies by its condition', async () => {
    await run('acl set --client panel', 'deny publish retain=true cmd/#\r', 'allow all #');
    const panel = await connect(broker, { version: 5, clientId: 'panel' });
    const publish = (retain: boolean) => panel.publish('cmd/door', 'open', { qos: 1, retain });
    await eventually(async () => expect([await publish(false), await publish(true)]).toEqual([0x10, 0x87]));
  });

  it('that looks mistyped is stored, and reported until it is corrected', async () => {
    const warning = /the client pump .*"cmd\/\*" is taken literally/;
    const findings = async () => JSON.stringify((await api.send('GET /api/v1/status')).body.findings);
    expect((await run('acl set --client pump', 'deny all cmd/*')).stderr).toMatch(warning);
    expect((await run('acl list')).stderr).toMatch(warning);
    expect(await findings()).toContain('may deny nothing, for the client pump');
    expect((await run('acl set --client pump', 'deny all cmd/#')).stderr).toBe('');
    expect(await findings()).not.toContain('pump');
  });
});

describe('imported users', () => {
  const importUsers = (rows: readonly string[], ...more: string[]) => {
    const lines = rows.map(row => `${row},${'0'.repeat(64)}\n`);
    writeFileSync(join(broker.dataDir, 'users.csv'), `user_id,tenant,password_hash\n${lines.join('')}`);
    return run('users import users.csv --hash sha256', ...more);
  };

  it('name the tenants that they create', async () => {
    const rows = ['eve,default', 'eve,DEFAULT'];
    expect((await importUsers(rows)).stderr).toContain('These tenants are new: "DEFAULT".');
    expect((await importUsers(rows)).stderr).not.toContain('are new');
  });

  it('pass a proxy that refuses the list of tenants', async () => {
    const proxy = createServer((incoming, outgoing) => {
      const { method, url: path, headers } = incoming;
      if (method === 'GET') return void outgoing.writeHead(403).end();
      incoming.pipe(request(api.url, { method, path, headers, agent: false }, reply => reply.pipe(outgoing)));
    });
    onTestFinished(() => proxy.close().closeAllConnections());
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const url = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    expect((await importUsers(['eve,proxied'], '--url', url)).stdout).toContain('1 added');
  });

  it('are found by a part of their names, across full and short pages', async () => {
    const names = Array.from({ length: 2_100 }, (_, at) => `u${1000 + at}${at % 299 === 0 ? '-Pump' : ''}`);
    await importUsers(names.map(name => `${name},many`));
    for (const limit of [3, 100]) {
      const found: string[] = [];
      for (let cursor = ''; cursor !== undefined;) {
        const { body } = await api.send(
          `GET /api/v1/users?nameContains=pUMP&limit=${limit}&cursor=${cursor}`,
        );
        expect(body.items.length).toBeLessThanOrEqual(limit);
        found.push(...body.items.map(({ name }) => name));
        cursor = body.cursor;
      }
      expect(found).toEqual(names.filter(name => name.endsWith('Pump')));
    }
  });
});
