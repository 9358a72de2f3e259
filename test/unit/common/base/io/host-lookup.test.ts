import { createHook } from 'node:async_hooks';
import { expect, it } from 'vitest';
import { isResolving, sharedLookup } from '../../../../../src/common/base/io/host-lookup.js';

it('connections to one host share a lookup, and each gets the form of answer that it asked for', async () => {
  let lookups = 0;
  const hook = createHook({ init: (_, type) => void (type === 'GETADDRINFOREQWRAP' && lookups++) }).enable();
  const ask = (all: boolean) =>
    new Promise(done => sharedLookup('localhost', { all }, (...answer) => done(answer)));
  const asked = [ask(true), ask(false), ask(true)];
  hook.disable();
  expect([lookups, isResolving('localhost')]).toEqual([1, true]);
  const [[error, addresses], single, again] = await Promise.all(asked);
  expect(error).toBeNull();
  expect(single).toEqual([null, addresses[0].address, addresses[0].family]);
  expect(again).toEqual([null, addresses]);
  expect(isResolving('localhost')).toBe(false);
});
