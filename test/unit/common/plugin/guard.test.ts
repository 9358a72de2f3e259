import { describe, expect, it } from 'vitest';
import { closeHooks, guardHooks } from '../../../../src/common/plugin/guard.js';
import type { Hooks } from '../../../../src/common/plugin/plugin.js';
import { requestOf } from '../../../support/unit/broker/auth/request.js';

const identity = { tenant: 't', user: 'u', clientId: 'c', attributes: {} };
const accept = { kind: 'accept', tenant: 't', user: 'u' };
const data = Buffer.from('data');

function guarded(hooks: object) {
  const logged: { hook?: string; err?: Error }[] = [];
  const time = { nowMs: 0 };
  const record = (fields: object) => void logged.push(fields);
  const log = { debug: record, info: record, warn: record, error: record };
  const clock = { wallMs: () => 0, monotonicMs: () => time.nowMs };
  return { ...guardHooks(hooks as Hooks, { clock, log }), logged, log, time };
}

const throwing = (value: unknown) => () => {
  throw value;
};
// biome-ignore lint/suspicious/noThenProperty: Promise libraries return such objects.
const thenable = (value: unknown) => ({ then: (done: (value: unknown) => void) => done(value) });
const FORMS = [(value: unknown) => value, (value: unknown) => Promise.resolve(value), thenable];
const THROWN = [undefined, null, 'text', Symbol(), Object.create(null), Object.freeze(new Error('frozen'))];
const FAILING = THROWN.flatMap(value => [throwing(value), () => Promise.reject(value)]);

describe('a guarded authenticator', () => {
  async function decide(hook: () => unknown, authMethod?: string) {
    const { authenticator } = guarded({ authenticator: { authenticate: hook, continue: hook } });
    return authenticator!.authenticate(requestOf({ authMethod }));
  }

  it.each([
    accept,
    { ...accept, user: '', attributes: { role: 'admin' }, responseInformation: 'replies/u', data },
    { kind: 'refuse', reasonCode: 0x86, reason: 'wrong' },
    { kind: 'continue', data, exchange: { step: 1 } },
  ])('passes on the decision $kind, also from a promise', async decision => {
    for (const form of FORMS) expect(await decide(() => form(decision), 'method')).toEqual(decision);
  });

  it.each([
    [true, 'type boolean'],
    [false, 'type boolean'],
    [undefined, 'type undefined'],
    [null, 'type null'],
    [{ ...accept, kind: 'reject' }, 'kind'],
    [{ ...accept, tenant: undefined }, 'tenant'],
    [{ ...accept, tenant: '' }, 'tenant'],
    [{ ...accept, tenant: 'a\0b' }, 'tenant'],
    [{ ...accept, tenant: '\ud800' }, 'tenant'],
    [{ ...accept, user: 7 }, 'user'],
    [{ ...accept, user: 'é'.repeat(40_000) }, 'user'],
    [{ ...accept, attributes: 'admin' }, 'attributes'],
    [{ ...accept, responseInformation: 1 }, 'responseInformation'],
    [{ ...accept, data: 5 }, 'data'],
    [{ ...accept, data: Buffer.alloc(65_536) }, 'data'],
    [{ kind: 'refuse', reasonCode: 0, reason: '' }, 'reasonCode'],
    [{ kind: 'refuse', reasonCode: 0x8b, reason: '' }, 'reasonCode'],
    [{ kind: 'continue', data }, 'exchange'],
    [{ kind: 'continue', exchange: {} }, 'data'],
  ])('throws for the malformed answer %#, and names "$1"', async (answer, fault) => {
    for (const form of FORMS) await expect(decide(() => form(answer), 'method')).rejects.toThrow(fault);
    const { authenticator } = guarded({ authenticator: { continue: () => answer } });
    expect(() => authenticator!.continue({}, undefined)).toThrow(fault);
  });

  it('sends no challenge and no data to a client that named no method', async () => {
    await expect(decide(() => ({ kind: 'continue', data, exchange: {} }))).rejects.toThrow(
      'without authMethod',
    );
    expect(await decide(() => ({ ...accept, data }))).toEqual(accept);
  });

  it('gives a refusal a reason that fits into a packet', async () => {
    const refusal = (reason: unknown) => decide(() => ({ kind: 'refuse', reasonCode: 0x87, reason }));
    expect(await refusal(undefined)).toMatchObject({ reason: 'the authenticator gave no reason' });
    expect(await refusal('\0'.repeat(70_000))).toMatchObject({ reason: '\ufffd'.repeat(1024) });
  });

  it('turns whatever is thrown into a plain error', async () => {
    for (const hook of [...FAILING, throwing(Object.assign(new Error(), { password: 'secret' }))]) {
      const error = await decide(hook).catch(thrown => thrown);
      expect(error).toBeInstanceOf(Error);
      expect([Object.isFrozen(error), error.password]).toEqual([false, undefined]);
    }
  });
});

describe('guarded permissions', () => {
  const hooksOf = (hook: () => unknown) =>
    guarded({
      authenticator: { isKnown: hook },
      authorizer: { mayPublish: hook, maySubscribe: hook, changedFor: hook, decide: hook },
    });
  const answersOf = ({ authenticator, authorizer }: Hooks) => [
    authorizer!.mayPublish(identity, 'a', 0, false),
    authorizer!.maySubscribe(identity, 'a', 0),
    authenticator!.isKnown!(identity),
    authorizer!.changedFor!(identity, 0),
  ];

  it.each([true, false])('pass on %s', async answer => {
    expect(answersOf(hooksOf(() => answer))).toEqual([answer, answer, answer, answer]);
    for (const form of FORMS)
      expect(await hooksOf(() => form(answer)).authorizer!.decide!(identity, 'publish', 'a', 0)).toBe(answer);
  });

  it('grant nothing for any other answer, and log each hook that failed', async () => {
    const wrong = [undefined, null, 1, 'no', {}].flatMap(value => FORMS.map(form => () => form(value)));
    for (const hook of [...wrong, ...FAILING]) {
      const hooks = hooksOf(hook);
      expect(answersOf(hooks)).toEqual([false, false, false, true]);
      expect(await hooks.authorizer!.decide!(identity, 'publish', 'a', 0)).toBe(false);
      expect(hooks.logged.map(({ hook }) => hook).join()).toBe(
        'mayPublish,maySubscribe,isKnown,changedFor,decide',
      );
    }
  });

  it('grant nothing for an async mayPublish, and log that ten times a second at most', () => {
    const { authorizer, logged, time } = hooksOf(async () => true);
    for (time.nowMs = 0; time.nowMs < 2000; time.nowMs += 20)
      expect(authorizer!.mayPublish(identity, 'a', 0, false)).toBe(false);
    expect(logged.map(({ err }) => err!.message)).toEqual(
      Array(20).fill('the answer has type promise, but must be true or false'),
    );
  });

  it('follow the version, and keep the last one while its getter fails', () => {
    let read: () => unknown = () => 1;
    const hook = () => true;
    const inner = Object.defineProperty({ mayPublish: hook, maySubscribe: hook }, 'version', {
      get: () => read(),
    });
    const { authorizer, authenticator } = guarded({ authorizer: inner, authenticator: inner });
    const versions = [() => 2, throwing('no'), () => Number.NaN, () => 3].map(next => {
      read = next;
      return `${authorizer!.version}${authenticator!.version}`;
    });
    expect(versions).toEqual(['22', '22', '22', '33']);
    expect(authorizer!.decide).toBeUndefined();
  });
});

it('an observer or a close that throws or rejects is only logged', async () => {
  for (const hook of FAILING) {
    const { observer, logged, log } = guarded({ observer: { connected: hook } });
    observer!.connected!(identity);
    await closeHooks({ close: hook }, log);
    expect(logged.map(({ hook }) => hook).sort()).toEqual(['close', 'connected']);
  }
});
