import { once } from 'node:events';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { z } from 'zod';
import { audit } from '../../../../src/admin/api/audit.js';
import { streamAdmin } from '../../../../src/admin/api/io/client.js';
import {
  FAILURE_WINDOW_SECONDS,
  FAILURES_MAX,
  Gate,
  LINK_SECONDS,
  LOGINS_PER_KEY_MAX,
  type Login,
  SESSION_SECONDS,
} from '../../../../src/admin/api/io/gate.js';
import { openHttp } from '../../../../src/admin/api/io/http.js';
import { createApiServer } from '../../../../src/admin/api/io/server.js';
import { sessionRoutes } from '../../../../src/admin/api/session-routes.js';
import { route } from '../../../../src/admin/control/route.js';
import { ApiKeys, parseKeysFile } from '../../../../src/admin/ops/access/keys.js';
import { Records, RecordsError } from '../../../../src/broker/records/records.js';
import { call, SILENT } from '../../../support/unit/admin/api/calls.js';

const TOKEN = 't'.repeat(43);
const HERE = '10.0.0.1';

let nowMs: number;
let records: Records;
let keys: ApiKeys;
let gate: Gate;
let staleRecords: 'auto' | 'refuse' | 'use';

beforeEach(() => {
  nowMs = 0;
  staleRecords = 'auto';
  records = new Records(undefined, SILENT);
  keys = new ApiKeys(records);
  keys.ofFile = parseKeysFile('# keys\nreader:weak:viewer\r\n\nroot:other\nacme:s:publisher:acme\n', 'keys');
  const clock = { wallMs: () => nowMs, monotonicMs: () => nowMs };
  gate = new Gate({
    env: { clock, log: SILENT },
    token: TOKEN,
    keys,
    isTls: true,
    staleRecords: () => staleRecords,
  });
});

const basic = (key: string) => ({ authorization: `Basic ${Buffer.from(key).toString('base64')}` });

/** Returns the caller's name, or the status of the refusal. */
function outcome(login: ReturnType<Gate['authenticate']>): string | number {
  return 'status' in login ? login.status : login.caller.name;
}

describe('an API key', () => {
  it('has the role and tenant of its line', () => {
    expect(
      ['reader:weak', 'root:other', 'acme:s'].map(key => gate.authenticate(basic(key), HERE)),
    ).toMatchObject([
      { caller: { role: 'viewer', tenant: undefined } },
      { caller: { role: 'administrator', tenant: undefined } },
      { caller: { role: 'publisher', tenant: 'acme' } },
    ]);
  });

  it.each([
    'hunter2',
    'a:hunter2:',
    'a:hunter2:admin',
    'a:hunter2:viewer:',
    'a:b:hunter2:c:d',
    'first:hunter2',
  ])('in the line %j is refused without showing the secret', line =>
    expect(() => parseKeysFile(`first:x\n${line}`, 'keys')).toThrow(/^keys, line 2: (?!.*hunter2)/),
  );

  it('is stored without its secret, and only once', async () => {
    const secret = await keys.create({ name: 'new', role: 'viewer' });
    expect(JSON.stringify([...records.stored])).not.toContain(secret);
    expect(await keys.create({ name: 'new', role: 'administrator' })).toBeUndefined();
    expect(gate.authenticate(basic(`new:${secret}`), HERE)).toMatchObject({ caller: { role: 'viewer' } });
  });

  it('cannot be guessed for long, and the guessing locks out nobody else', () => {
    const guesses = Array.from({ length: FAILURES_MAX + 1 }, (_, at) =>
      outcome(gate.byKey('reader', `${at}`, HERE)),
    );
    expect(guesses).toEqual([...Array(FAILURES_MAX).fill(401), 429]);
    expect(outcome(gate.byKey('reader', 'weak', HERE))).toBe(429);
    expect(outcome(gate.byKey('reader', 'weak', '10.0.0.2'))).toBe('reader');
    expect(outcome(gate.byKey('root', 'other', HERE))).toBe('root');
    expect(outcome(gate.authenticate({ authorization: `Bearer ${TOKEN}` }, HERE))).toBe('admin.token');
    nowMs += FAILURE_WINDOW_SECONDS * 1_000;
    expect(outcome(gate.byKey('reader', 'weak', HERE))).toBe('reader');
  });

  it('does not reveal its existence by the status of a refusal', () => {
    for (let at = 0; at < 2 * FAILURES_MAX; at++) {
      const earlier = at % 3 === 0 ? 'root' : 'unknown';
      const [existing, absent] = ['reader', 'absent'].map((name, other) => {
        const address = `10.1.${at}.${other}`;
        for (let count = 0; count < at; count++) gate.byKey(earlier, 'wrong', address);
        return gate.byKey(name, 'wrong', address);
      });
      expect(existing).toEqual(absent);
    }
  });

  it('cannot be guessed from ever new addresses of one IPv6 network', () => {
    for (let at = 0; at < FAILURES_MAX; at++) gate.byKey('reader', 'wrong', `2001:db8::${at}`);
    expect(outcome(gate.byKey('reader', 'weak', '2001:db8::ffff'))).toBe(429);
  });
});

describe('a stored key that the node still has in its copy', () => {
  /** Returns the statuses of a request that reads and of one that changes something. */
  async function statuses(state: Records['authority']['state'], read: Records['authority']['read']) {
    const login = gate.byKey(
      'new',
      (await keys.create({ name: 'new', role: 'administrator' }))!,
      HERE,
    ) as Login;
    records.authority = { ...records.authority, state, read };
    for (const other of [basic('root:other'), { authorization: `Bearer ${TOKEN}` }])
      expect(await gate.confirm(gate.authenticate(other, HERE) as Login, true)).toBeUndefined();
    return Promise.all(
      [false, true].map(async isChange => (await gate.confirm(login, isChange))?.status ?? 200),
    );
  }

  it.each([
    ['current', [200, 401]],
    ['reading', [401, 401]],
    ['stale', [200, 401]],
  ] as const)('is refused if the map has deleted it, and the copy is %s', async (state, expected) => {
    expect(await statuses(state, async () => undefined)).toEqual(expected);
  });

  it.each([
    ['current', 'use', [200, 503]],
    ['reading', 'use', [503, 503]],
    ['stale', 'auto', [200, 503]],
    ['stale', 'refuse', [503, 503]],
    ['stale', 'use', [200, 200]],
  ] as const)(
    'gets its answer without the map, if the copy is %s and the setting is %s',
    async (state, setting, expected) => {
      staleRecords = setting;
      expect(await statuses(state, () => Promise.reject(new RecordsError('unavailable', 'silence')))).toEqual(
        expected,
      );
    },
  );
});

describe('a login link', () => {
  const newCode = () => gate.newLink().split('=')[1];

  it('works once, and not after its time', () => {
    const [code, late] = [newCode(), newCode()];
    expect([outcome(gate.byLink(code, HERE)), outcome(gate.byLink(code, HERE))]).toEqual([
      'admin.token',
      401,
    ]);
    nowMs += LINK_SECONDS * 1_000;
    expect(outcome(gate.byLink(late, HERE))).toBe(401);
  });
});

describe('a session', () => {
  function open() {
    const { cookie, csrfToken } = gate.openSession(gate.byKey('reader', 'weak', HERE) as Login, {});
    expect(cookie).toMatch(/; HttpOnly; SameSite=Strict; Secure$/);
    return { cookie: `other=1; ${cookie.split(';')[0]}`, 'x-csrf-token': csrfToken };
  }

  it.each([
    ['https://example.com', true],
    ['http://example.com', false],
    [undefined, false],
  ])('on a port without TLS, for a page of %s, has a Secure cookie: %s', (origin, isSecure) => {
    const env = { clock: { wallMs: () => 0, monotonicMs: () => 0 }, log: SILENT };
    const plain = new Gate({ env, token: TOKEN, keys, isTls: false, staleRecords: () => 'auto' });
    const { cookie } = plain.openSession(plain.byKey('reader', 'weak', HERE) as Login, { origin });
    expect(cookie.endsWith('; Secure')).toBe(isSecure);
  });

  it('needs both its cookie and its own CSRF token', () => {
    const [own, other] = [open(), open()];
    const requests = [
      own,
      { cookie: own.cookie },
      { ...own, cookie: undefined },
      { ...other, cookie: own.cookie },
    ];
    expect(requests.map(headers => outcome(gate.authenticate(headers, HERE)))).toEqual([
      'reader',
      401,
      401,
      401,
    ]);
  });

  describe.each([basic('gate:door'), { authorization: 'Bearer of-the-proxy' }])(
    'behind a proxy that sends %j',
    foreign => {
      it('counts only with its cookie and its token', () => {
        const own = { ...open(), ...foreign };
        const requests = [
          own,
          { ...own, cookie: undefined },
          { ...own, 'x-csrf-token': undefined },
          { ...own, 'x-csrf-token': '' },
        ];
        expect(requests.map(headers => outcome(gate.authenticate(headers, HERE)))).toEqual([
          'reader',
          401,
          401,
          401,
        ]);
      });

      it('cannot prolong itself with a link', async () => {
        const headers = { ...open(), ...foreign };
        const response = await call(sessionRoutes(gate, { log: SILENT }), 'POST /api/v1/login-links', {
          headers,
        });
        expect(response.status).toBe(403);
      });
    },
  );

  it('that has ended leaves the decision to a key that the proxy adds, and spares no guess its count', () => {
    const ended = open();
    gate.closeSession(ended);
    const outcomeWith = (key: string) => outcome(gate.authenticate({ ...ended, ...basic(key) }, HERE));
    expect(outcomeWith('root:other')).toBe('root');
    for (let at = 0; at < FAILURES_MAX; at++) outcomeWith(`root:${at}`);
    expect(outcomeWith('root:other')).toBe(429);
  });

  it.each<[string, (headers: ReturnType<typeof open>) => unknown]>([
    ['at its logout', headers => gate.closeSession(headers)],
    ['when its key has opened too many others', () => Array.from({ length: LOGINS_PER_KEY_MAX }, open)],
    ['after its time', () => (nowMs += SESSION_SECONDS * 1_000)],
    ['when its key is deleted', () => (keys.ofFile = new Map())],
    ['when its key gets another role', () => (keys.ofFile = parseKeysFile('reader:weak:publisher', 'keys'))],
  ])('ends %s', (_, end) => {
    const headers = open();
    end(headers);
    expect(outcome(gate.authenticate(headers, HERE))).toBe(401);
  });
});

it('a stream ends when its key is deleted', { tags: 'long' }, async () => {
  const endless = route({
    method: 'GET',
    path: '/stream',
    summary: '',
    role: 'viewer',
    scope: 'cluster',
    isStream: true,
    response: z.number(),
    handle: ({ signal }) => ({ status: 200, items: oneItemUntil(signal) }),
  });
  const serve = await createApiServer({ host: '127.0.0.1', gate, routes: [endless], log: SILENT });
  const server = await openHttp('admin', '127.0.0.1', 0, async (request, response) =>
    serve(request, response),
  );
  onTestFinished(() => server.close());
  const read = async () => {
    for await (const _ of streamAdmin(
      { url: `http://127.0.0.1:${server.port}`, token: 'reader:weak' },
      'GET',
      '/stream',
    ))
      keys.ofFile = new Map();
  };
  await expect(read()).rejects.toMatchObject({ code: 'SHOAL_ADMIN_UNREACHABLE' });
});

async function* oneItemUntil(signal: AbortSignal) {
  yield 1;
  await once(signal, 'abort');
}

it('a read leaves an audit line only if it is forbidden', () => {
  const lines: object[] = [];
  const request = {
    url: '/x',
    body: undefined,
    address: HERE,
    caller: { name: 'k', role: 'viewer', tenant: 'a' },
  } as const;
  for (const read of [{ method: 'GET' }, { method: 'POST', isReadOnly: true }])
    for (const status of [200, 403, 404])
      audit({ ...SILENT, info: fields => lines.push(fields) }, read as never, request, status);
  expect(lines).toMatchObject([
    { method: 'GET', status: 403 },
    { method: 'POST', status: 403 },
  ]);
});

it('an audit line has the change but no secret or payload', () => {
  const lines: object[] = [];
  const body = {
    topic: 't',
    payload: 'private',
    users: [{ name: 'u', password: 'private' }],
    secret: 'private',
  };
  const request = {
    url: '/x',
    body,
    address: HERE,
    caller: { name: 'root', role: 'viewer', tenant: undefined },
  } as const;
  for (const method of ['GET', 'POST'])
    audit({ ...SILENT, info: fields => lines.push(fields) }, { method, summary: '' } as never, request, 200);
  expect(lines).toMatchObject([
    { caller: 'root', address: HERE, method: 'POST', body: { topic: 't' }, status: 200 },
  ]);
  expect(JSON.stringify(lines)).not.toContain('private');
});
