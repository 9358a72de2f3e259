import { generate } from 'mqtt-packet';
import { describe, expect, it, vi } from 'vitest';
import { ResponseCache } from '../../../../../src/broker/auth/chain/response-cache.js';
import { PublishAcl } from '../../../../../src/broker/mqtt/auth/publish-acl.js';
import {
  $,
  fileWith,
  NOW_SECONDS,
  SOON_MS,
  serve,
  startRig,
} from '../../../../support/unit/broker/auth/chain/rig.js';

const ALLOW = { result: 'allow' };
const CREDENTIALS = { username: $('username'), password: $('password') };
const ACTION = { username: $('username'), topic: $('topic'), action: $('action') };

describe('a login server', () => {
  it.each([
    [204, 0, undefined],
    [ALLOW, 0, undefined],
    [{ result: 'deny' }, 0x86, 'the server answers deny'],
    [{ ...ALLOW, expire_at: NOW_SECONDS }, 0x86, 'expire_at is not a time in the future'],
    [{ ...ALLOW, acl: [{}] }, 0x86, 'rule 1 needs the permission'],
    [{ result: 'ignore' }, 0, 'auth.anonymous'],
    [403, 0, 'auth.anonymous'],
    [500, 0x88, 'status 500'],
    [302, 0x88, 'status 302'],
    [200, 0x88, 'the answer has no result'],
    [{ ...ALLOW, more: 'x'.repeat(300_000) }, 0x88, 'more than 262144 bytes'],
  ])('answer %#: gives its code, and the log says why', async (answer, code, logged) => {
    const { url } = await serve(() => answer);
    const rig = await startRig({ login: [{ kind: 'http', url }], anonymous: true });
    expect((await rig.login()).code).toBe(code);
    const line = code === 0 ? rig.broker.log.at(-1)!.login : rig.lastLine().message;
    expect(line).toContain(logged ?? 'auth.login[0] (http)');
  });

  it.each([
    ['emqx', 200, '\ufeff{"result":"allow"}', 'allow'],
    ['emqx', 200, 'ok', 'unavailable'],
    ['emqx', 200, '{"ok":true}', 'unavailable'],
    ['emqx', 200, 'allow', 'unavailable'],
    ['go-auth-status', 200, '', 'allow'],
    ['go-auth-status', 201, '', 'allow'],
    ['go-auth-status', 401, '', 'pass'],
    ['go-auth-status', 302, '', 'unavailable'],
    ['go-auth-status', 500, '', 'unavailable'],
    ['go-auth-text', 200, 'ok', 'allow'],
    ['go-auth-text', 200, 'not ok', 'pass'],
    ['go-auth-text', 204, '', 'pass'],
    ['go-auth-text', 403, 'ok', 'pass'],
    ['go-auth-json', 200, '{"ok":true}', 'allow'],
    ['go-auth-json', 200, '{"Ok":true,"Error":""}', 'allow'],
    ['go-auth-json', 200, '{"ok":false,"error":"no"}', 'pass'],
    ['go-auth-json', 200, '{"ok":"false"}', 'pass'],
    ['go-auth-json', 200, 'ok', 'unavailable'],
    ['rabbitmq', 200, 'allow', 'allow'],
    ['rabbitmq', 201, 'Allow administrator management\n', 'allow'],
    ['rabbitmq', 200, 'deny wrong password', 'deny'],
    ['rabbitmq', 200, 'allowance exceeded', 'unavailable'],
    ['rabbitmq', 204, '', 'unavailable'],
    ['rabbitmq', 403, 'allow', 'unavailable'],
  ])('in the format %s means by status %d with %j: %s', async (responseFormat, status, text, meant) => {
    const { url } = await serve((_, response) => void response.writeHead(status).end(text));
    const rig = await startRig({
      login: [{ kind: 'http', url, responseFormat }],
      anonymous: true,
      aclFile: fileWith(''),
    });
    const client = await rig.login();
    const admitted = rig.broker.log.at(-1)!.login === 'auth.anonymous' ? 'pass' : 'allow';
    expect({ 0: admitted, 134: 'deny', 136: 'unavailable' }[client.code as 0]).toBe(meant);
    if (client.code === 0) expect(await rig.publish(client, 't')).toBe(false);
  });

  it('is asked again when a cached login has ended, or had ended when it came', async () => {
    const ends = [NOW_SECONDS - 1, NOW_SECONDS + 5, NOW_SECONDS + 1_000];
    const { url, seen } = await serve(() => ({ ...ALLOW, expire_at: ends.shift() }));
    const rig = await startRig({ login: [{ kind: 'http', url, body: CREDENTIALS, cacheSeconds: 300 }] });
    const loginAfter = async (ms: number) => {
      rig.broker.advance(ms);
      return [(await rig.login('ann', 'x')).code, seen.length];
    };
    expect([
      await loginAfter(0),
      await loginAfter(0),
      await loginAfter(4_000),
      await loginAfter(1_000),
    ]).toEqual([
      [0x86, 1],
      [0, 2],
      [0, 2],
      [0, 3],
    ]);
  });

  it('gets each value escaped for its place', async () => {
    const { url, seen } = await serve(() => ({ result: 'ignore' }));
    const text = `a"&b=/? %ü${$('clientid')}`;
    const password = `${text}\r\nx-injected: 1`;
    const headers = { 'X-Password': $('password') };
    const form = { 'Content-Type': 'application/x-www-form-urlencoded' };
    const rig = await startRig({
      login: [
        {
          kind: 'http',
          url: `${url}/u/${$('username')}/check`,
          headers,
          body: { deep: [CREDENTIALS], n: 1 },
        },
        { kind: 'http', url: `${url}?fixed=1`, method: 'get', body: CREDENTIALS },
        { kind: 'http', url, headers: form, body: CREDENTIALS },
      ],
    });
    await rig.login(text, password);
    const sent = { username: text, password };
    expect(seen[0]!.url.split('/').map(decodeURIComponent)).toEqual(['', 'u', text, 'check']);
    expect(decodeURIComponent(String(seen[0]!.headers['x-password']))).toBe(password);
    expect(JSON.parse(seen[0]!.text)).toEqual({ deep: [sent], n: 1 });
    expect(Object.fromEntries(new URL(seen[1]!.url, url).searchParams)).toEqual({ fixed: '1', ...sent });
    expect(Object.fromEntries(new URLSearchParams(seen[2]!.text))).toEqual(sent);
    expect([(await rig.login('..', 'x')).code, seen.length]).toEqual([0x86, 3]);
  });

  it('names the tenant, attributes and end of a login', async () => {
    const { url, seen } = await serve(() => ({
      ...ALLOW,
      client_attrs: { team: 'red' },
      expire_at: NOW_SECONDS + 1,
    }));
    const rig = await startRig({
      login: [{ kind: 'http', url, body: CREDENTIALS, tenantField: 'client_attrs.team' }],
      rights: [
        {
          kind: 'http',
          url,
          body: { who: `${$('tenant')} ${$('username')} ${$('client_attrs.team')} ${$('retain')}` },
        },
      ],
    });
    const client = await rig.login('ann', 'x');
    await rig.publish(client, 't', { retain: true });
    expect(JSON.parse(seen[1]!.text)).toEqual({ who: 'red ann red true' });
    rig.broker.advance(1_000 + SOON_MS);
    expect(client.closed).toBe(true);
  });

  it('is asked once for equal logins under way, over pooled connections that it may close', async () => {
    let isClosing = false;
    const server = await serve(({ text }, response) => {
      if (!isClosing) return JSON.parse(text).password === 'right' ? ALLOW : 401;
      isClosing = false;
      response.destroy();
    });
    const rig = await startRig({
      login: [{ kind: 'http', url: server.url, body: CREDENTIALS, connectionsMax: 1 }],
    });
    const clients = await Promise.all(
      ['right', 'wrong', 'right', 'wrong'].map(password => rig.login('ann', password)),
    );
    expect([clients.map(({ code }) => code), server.seen.length, server.connections]).toEqual([
      [0, 0x86, 0, 0x86],
      2,
      1,
    ]);
    isClosing = true;
    expect([(await rig.login('ann', 'right')).code, server.connections]).toEqual([0, 2]);
  });

  it('admits nobody when it hangs, has a full queue or is down', async () => {
    const server = await serve(() => undefined);
    const link = {
      kind: 'http',
      url: server.url,
      body: CREDENTIALS,
      timeoutMs: 30,
      connectionsMax: 1,
      queueMax: 1,
    };
    const rig = await startRig({ login: [link] });
    const clients = await Promise.all(['a', 'b', 'c'].map(name => rig.login(name, 'x')));
    server.stop();
    expect([...clients, await rig.login('d', 'x')].map(({ code }) => code)).toEqual([0x88, 0x88, 0x88, 0x88]);
    expect(JSON.stringify(rig.broker.log)).toMatch(/1 requests wait.*not answered within 30 ms/);
  });
});

describe('a server for rights', () => {
  it('decides in its turn, is named in the log, and is asked again when its answer is old', async () => {
    const results: Record<string, string> = { yes: 'allow', no: 'deny', first: 'deny' };
    const { url, seen } = await serve(({ text }) => ({
      result: results[JSON.parse(text).topic] ?? 'ignore',
    }));
    const rig = await startRig({
      aclFile: fileWith('pattern first'),
      rights: [
        { kind: 'http', url, body: ACTION },
        { kind: 'aclFile', file: fileWith('pattern no\npattern last') },
      ],
    });
    const [publisher, subscriber] = [await rig.login('ann'), await rig.login('bob')];
    for (const act of [
      (topic: string) => rig.publish(publisher, topic),
      (topic: string) => rig.subscribe(subscriber, topic),
    ]) {
      rig.broker.advance(SOON_MS);
      expect([await act('first'), await act('yes'), await act('last'), await act('no')]).toEqual([
        true,
        true,
        true,
        false,
      ]);
      expect(rig.lastLine().because).toBe('auth.rights[0] (http) denies it');
      expect(await act('other')).toBe(false);
      expect(rig.lastLine().because).toMatch(/^nothing in .* allows the client to /);
    }
    results.yes = 'deny';
    expect([await rig.publish(publisher, 'yes'), seen.length]).toEqual([true, 8]);
    rig.broker.advance(61_000);
    expect(await rig.publish(publisher, 'yes')).toBe(false);
  });

  it('gets the access as a number if it was written for mosquitto-go-auth', async () => {
    const { url, seen } = await serve(({ text }) => ({ ok: JSON.parse(text).acc === 1 }));
    const body = { topic: $('topic'), acc: $('access') };
    const rig = await startRig({ rights: [{ kind: 'http', url, body, responseFormat: 'go-auth-json' }] });
    const client = await rig.login('ann');
    expect([await rig.subscribe(client, '7'), await rig.publish(client, '7')]).toEqual([true, false]);
    expect(JSON.parse(seen[1]!.text)).toEqual({ topic: '7', acc: 2 });
  });

  it('keeps the subscriptions that it allowed when other rules change, and only those', async () => {
    const { url } = await serve(({ text }) => ({
      result: JSON.parse(text).topic === 'stored/#' ? 'ignore' : 'allow',
    }));
    const rig = await startRig({ rights: [{ kind: 'http', url, body: ACTION }, { kind: 'rules' }] });
    const all = { tenant: 'default', kind: 'all', name: '' } as const;
    rig.auth.stored.rules!.set(all, [{ permission: 'allow', action: 'all', topic: '#' }]);
    const [publisher, subscriber] = [await rig.login('ann'), await rig.login('bob')];
    for (const filter of ['asked/#', 'stored/#']) expect(await rig.subscribe(subscriber, filter)).toBe(true);
    const passing = Array.from({ length: 80 }, (_, at) => `passing/${at}`);
    subscriber.sendSubscribe(passing);
    await rig.next(subscriber, 'suback');
    subscriber.unsubscribe(...passing);
    await rig.subscribe(subscriber, 'one/more');
    const { identity } = rig.broker.shards[0]!.sessions.get({ tenant: 'default', clientId: 'c2' })!;
    rig.auth.stored.rules!.set(all, undefined);
    expect(rig.auth.authorizer.maySubscribe(identity, 'passing/0', 0)).toBe(false);
    rig.broker.advance(SOON_MS);
    for (const topic of ['stored/a', 'asked/a']) await rig.publish(publisher, topic);
    expect(subscriber.payloads()).toEqual(['asked/a']);
  });

  it('is asked about a filter of which an earlier link denies only a part', async () => {
    const { url } = await serve(() => ({ result: 'deny' }));
    const rig = await startRig({
      widerSubscriptions: 'filter',
      rights: [
        { kind: 'aclFile', file: fileWith('pattern deny secret/a') },
        { kind: 'http', url, body: ACTION },
        { kind: 'aclFile', file: fileWith('pattern #') },
      ],
    });
    expect(await rig.subscribe(await rig.login('ann'), 'secret/#')).toBe(false);
  });

  it('is asked about each filter, also below one that it has allowed', async () => {
    const { url } = await serve(({ text }) => (JSON.parse(text).topic === 'a/#' ? 204 : 403));
    const rig = await startRig({ rights: [{ kind: 'http', url, body: ACTION }] });
    const client = await rig.login('ann');
    expect([await rig.subscribe(client, 'a/#'), await rig.subscribe(client, 'a/b')]).toEqual([true, false]);
  });

  it('lets a publisher send bursts while an answer is cached, and no longer', async () => {
    let answer: object = ALLOW;
    const { url } = await serve(({ text }) =>
      JSON.parse(text).retain === 'true' ? { result: 'deny' } : answer,
    );
    const rig = await startRig({ rights: [{ kind: 'http', url, body: { ...ACTION, retain: $('retain') } }] });
    const [reader, writer] = [await rig.login('ann'), await rig.login('bob')];
    await rig.subscribe(reader, 'a/t');
    await rig.publish(writer, 'a/t');
    const packet = { cmd: 'publish', topic: 'a/t', payload: 'x', qos: 0, retain: false, dup: false } as const;
    const burst = Buffer.concat(Array(50).fill(generate(packet, { protocolVersion: 5 })));
    const checks = vi.spyOn(PublishAcl.prototype, 'mayPublish');
    writer.socket.send(burst);
    rig.broker.pump();
    expect([reader.payloads().length, checks.mock.calls.length]).toEqual([51, 1]);
    expect(await rig.publish(writer, 'a/t', { retain: true })).toBe(false);

    answer = { result: 'deny' };
    expect(await rig.publish(writer, 'a/t')).toBe(true);
    reader.payloads();
    rig.broker.monotonicMs += 60_000;
    writer.socket.send(burst);
    expect(await rig.publish(writer, 'a/t')).toBe(false);
    expect(reader.payloads()).toEqual([]);
  });

  it('costs no session its subscriptions, and no publisher its message, while it fails', async () => {
    let answer = 204;
    const { url } = await serve(() => answer);
    const rig = await startRig({ rights: [{ kind: 'http', url, body: ACTION, cacheSeconds: 0 }] });
    const session = { clientId: 'kept', clean: false, expiry: 600 };
    const away = await rig.login('ann', undefined, session);
    await rig.subscribe(away, 't');
    away.disconnect();
    const [old, publisher] = [await rig.login('bob', undefined, { version: 4 }), await rig.login('bob')];
    answer = 503;
    expect((await rig.login('ann', undefined, session)).code).toBe(0x88);
    expect(rig.lastLine().message).toContain('auth.rights[0] (http) is unavailable');
    expect((await rig.login('ann', undefined, { will: { topic: 'w', payload: 'w' } })).code).toBe(0x88);
    expect([await rig.publish(publisher, 't'), await rig.subscribe(publisher, 't')]).toEqual([false, false]);
    old.sendPublish('t', 'x', { qos: 1 });
    await rig.until(() => expect(old.closed).toBe(true));
    old.expectNothing();
    answer = 204;
    const back = await rig.login('ann', undefined, session);
    await rig.publish(publisher, 't');
    expect(back.payloads()).toEqual(['t']);
  });
});

it('keeps a bounded number of answers', async () => {
  const cache = new ResponseCache<string>({ wallMs: () => 0, monotonicMs: () => 0 }, 60, 4);
  const keys = [...'abcdefgh', 'long'.repeat(300)];
  for (const key of keys) await cache.get(key, async () => key);
  expect(keys.filter(key => cache.get(key, async () => '') === key)).toEqual([...'efgh']);
});
