/** Damages valid answers and tokens at random places, and checks that no damage widens what a client may do. */
import { createHmac } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { readRules } from '../../../../../src/broker/auth/chain/topic-rules.js';
import { cases } from '../../../../support/seed.js';
import { fileWith, NOW_SECONDS, serve, startRig } from '../../../../support/unit/broker/auth/chain/rig.js';

const SECRET = 'a secret of more than thirty-two bytes';
const END = NOW_SECONDS + 60;

/** None of these is a valid value for any of the places below, except as the one that grants least. */
const junk = fc.oneof(
  fc.constantFrom<unknown>(null, false, '', '/', [], {}, [null], [[]], [{}], -1, 0.5, 1e18, 1e300),
  fc.constantFrom<unknown>({ toString: 1 }, [{ toString: 1 }], ['all'], ['acme', 'other']),
  fc.constantFrom<unknown>({ id: 'other' }, 'Infinity/', 'NaN/', 'yes/', [END, END]),
  fc.array(fc.jsonValue({ maxDepth: 2 }), { minLength: 1, maxLength: 3 }).map(list => [list]),
);

function statements(expiry: string) {
  return {
    result: 'allow',
    tenant: 'acme',
    [expiry]: END,
    is_superuser: false,
    client_attrs: { room: 'locked' },
    app: {
      acl: [
        { permission: 'deny', action: 'all', topic: `a/\${client_attrs.room}`, qos: [0, 1], retain: 'all' },
        { permission: 'allow', action: 'all', topics: ['a/+'] },
      ],
    },
  };
}

type Tree = Record<string, unknown>;

function placesOf(json: unknown): string[][] {
  if (typeof json !== 'object' || json === null) return [];
  return Object.entries(json).flatMap(([name, inner]) => [
    [name],
    ...placesOf(inner).map(rest => [name, ...rest]),
  ]);
}

/** Replaces one member at any depth. Replacements that are valid by chance are left out. */
function damaged(whole: Tree): fc.Arbitrary<Tree> {
  return fc
    .tuple(fc.constantFrom(...placesOf(whole)), junk)
    .filter(([place, value]) => {
      const name = place.at(-1)!;
      if (typeof value === 'string') return value === '' || !(place.includes('topics') || name === 'topic');
      if (name === 'tenant' && Array.isArray(value) && value[0] === 'all') return false;
      if (name === 'room' || name === 'tenant') return typeof value !== 'number';
      return !(name === 'retain' && value === false) && !(name === 'app' && value?.constructor === Object);
    })
    .map(([place, value]) => {
      const copy = structuredClone(whole);
      place.slice(0, -1).reduce((within, name) => within[name] as Tree, copy)[place.at(-1)!] = value;
      return copy;
    });
}

/** Signs any JSON, which a library would refuse to do. */
function tokenOf(claims: object): string {
  const text = [{ alg: 'HS256' }, claims]
    .map(part => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${text}.${createHmac('sha256', SECRET).update(text).digest('base64url')}`;
}

type Rig = Awaited<ReturnType<typeof startRig>>;

/** Returns what the login grants, or undefined if it is refused. */
async function grantOf({ auth }: Rig, password: string) {
  const request = { clientId: 'c', userName: 'ann', password: Buffer.from(password), remoteAddress: '' };
  const decision = await auth.authenticator.authenticate(request as never);
  if (decision.kind !== 'accept') return undefined;
  const identity = { attributes: {}, ...decision, clientId: 'c' };
  const may = (topic: string) =>
    auth.authorizer.maySubscribe(identity, topic, 0) ||
    [0, 1].some(qos =>
      [true, false].some(retain => auth.authorizer.mayPublish(identity, topic, qos, retain)),
    );
  return {
    tenant: decision.tenant,
    expiresAtMs: decision.grant?.expiresAtMs,
    isOpen: may('a/open'),
    forbidden: ['a/locked', 'b'].filter(may),
  };
}

async function expectNoWiderGrant(whole: Tree, login: (statements: Tree) => ReturnType<typeof grantOf>) {
  const bounds = { tenant: 'acme', expiresAtMs: END * 1_000, forbidden: [] };
  expect(await login(whole)).toEqual({ ...bounds, isOpen: true });
  await fc.assert(
    fc.property(damaged(whole), async one => {
      expect((await login(one)) ?? bounds).toMatchObject(bounds);
    }),
    { numRuns: cases(600) },
  );
}

describe('what is malformed never grants', () => {
  it('in the answer of a login server', { tags: 'long' }, async () => {
    let answer: Tree = {};
    const { url } = await serve(() => answer);
    const rig = await startRig({ login: [{ kind: 'http', url }] });
    const { app, ...others } = statements('expire_at');
    await expectNoWiderGrant({ ...others, ...app }, one => {
      answer = one;
      return grantOf(rig, '');
    });
  });

  it('in a token', { tags: 'long' }, async () => {
    const link = { kind: 'jwt', secretFile: fileWith(SECRET), tenantClaim: 'tenant', aclClaim: 'app.acl' };
    const rig = await startRig({ login: [link] });
    await expectNoWiderGrant(statements('exp'), one => grantOf(rig, tokenOf(one)));
  });

  it('and rules that are null leave the client to the other sources of rights', async () => {
    const { url } = await serve(() => ({ result: 'allow', acl: null }));
    const rig = await startRig({ login: [{ kind: 'http', url }], aclFile: fileWith('pattern a/open') });
    expect(await grantOf(rig, '')).toMatchObject({ isOpen: true, forbidden: [] });
  });

  it.each([
    [END * 1_000, END * 1_000],
    [(NOW_SECONDS - 1) * 1_000, undefined],
    [END * 1_000_000, undefined],
    [253_402_300_799, 253_402_300_799_000],
  ])('and a login that ends at %d ends at %s ms', async (end, expiresAtMs) => {
    const { url } = await serve(() => ({ result: 'allow', expire_at: end }));
    const rig = await startRig({
      login: [
        { kind: 'jwt', secretFile: fileWith(SECRET) },
        { kind: 'http', url },
      ],
    });
    const expected = expiresAtMs && expect.objectContaining({ expiresAtMs });
    expect([await grantOf(rig, 'no token'), await grantOf(rig, tokenOf({ exp: end }))]).toEqual([
      expected,
      expected,
    ]);
  });
});

describe("EMQX's forms", () => {
  const RULE = { permission: 'allow', action: 'all', topic: 't' };

  it.each([
    [{ retain: 0 }, { retain: false }],
    [{ retain: '0' }, { retain: false }],
    [{ retain: 1 }, { retain: true }],
    [{ retain: '1' }, { retain: true }],
    [{ retain: 'true' }, { retain: true }],
    [{ retain: null, qos: null, topics: null }, {}],
    [{ topic: null, topics: ['t'] }, {}],
    [{ qos: 0 }, { qos: [0] }],
    [{ qos: '0, 2' }, { qos: [0, 2] }],
    [{ qos: ['1', 2] }, { qos: [1, 2] }],
  ])('of a rule: %j means %j', (written, meant) => {
    expect(readRules([{ ...RULE, ...written }])).toEqual([{ ...RULE, ...meant }]);
  });

  it('of lists of topics may have null for an empty list', () => {
    expect(readRules({ all: ['t'], sub: null })).toEqual([RULE, { permission: 'deny', action: 'all' }]);
  });

  it('of is_superuser', async () => {
    const rig = await startRig({ login: [{ kind: 'jwt', secretFile: fileWith(SECRET) }] });
    const isOpen = async (value: unknown) =>
      (await grantOf(rig, tokenOf({ is_superuser: value, acl: [] })))!.isOpen;
    for (const value of [true, 'true', 1, '1', 2]) expect(await isOpen(value), String(value)).toBe(true);
    for (const value of [false, 'false', 0, '0', '', null, -1, 'yes', [1]])
      expect(await isOpen(value), String(value)).toBe(false);
  });
});
