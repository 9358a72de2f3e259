import { expect, it } from 'vitest';
import { UnknownChains } from '../../../../../src/admin/ops/records/unknown-chains.js';

it('keeps an announced chain unknown until the copy is current', () => {
  const chains = new UnknownChains(['login']);
  expect([chains.update(false, ['login'], ['login']), chains.names]).toEqual([false, []]);
  expect([chains.update(false, ['login'], ['login', 'rights']), chains.names]).toEqual([true, ['rights']]);
  expect([chains.update(false, ['login'], []), chains.names]).toEqual([false, ['rights']]);
  for (const isCurrent of [true, false])
    expect([chains.update(isCurrent, ['login', 'rights'], ['rights']), chains.names]).toEqual([false, []]);
});

it('does not know a chain from an unfinished reading', () => {
  expect(new UnknownChains([]).update(false, ['login'], [])).toBe(true);
});

it('trusts a current copy more than a node that has missed a deletion', () => {
  expect(new UnknownChains([]).update(true, [], ['login'])).toBe(false);
});
