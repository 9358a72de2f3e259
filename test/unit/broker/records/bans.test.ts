import { BlockList } from 'node:net';
import { describe, expect, it } from 'vitest';
import { BAN, type Ban, BanList, banId, canonicalRange } from '../../../../src/broker/records/bans.js';
import { prefixOf, type RecordChange } from '../../../../src/broker/records/records.js';
import { cases, randomFor } from '../../../support/seed.js';

function change(target: Partial<Ban>): RecordChange {
  const ban = { kind: 'clientId', who: 'a', reason: '', by: 'test', atMs: 0, ...target } as Ban;
  return [prefixOf(BAN) + banId(ban), JSON.stringify(ban)];
}

function listOf(...targets: Partial<Ban>[]): BanList {
  const list = new BanList();
  for (const target of targets) list.apply(change(target));
  return list;
}

const CLIENT = { tenant: 'acme', clientId: 'a', user: 'bob', address: '10.1.2.3' };

describe('an address range', () => {
  it.each([
    ['10.1.2.3', '10.1.2.3'],
    ['10.1.2.3/32', '10.1.2.3'],
    ['10.1.2.3/8', '10.0.0.0/8'],
    ['1.2.3.4/0', '0.0.0.0/0'],
    ['::ffff:10.1.2.3', '10.1.2.3'],
    ['2001:DB8:0:0::1/32', '2001:db8::/32'],
    ['fe80::1%eth0', 'fe80::1'],
    ['::', '::'],
    ['::1.2.3.4', '::102:304'],
  ])('%s is written as %s', (text, canonical) => {
    expect([canonicalRange(text), canonicalRange(canonical)]).toEqual([canonical, canonical]);
  });

  it.each([
    '',
    'host',
    '1.2.3',
    '1.2.3.256',
    '01.2.3.4',
    '1.2.3.4/33',
    '::/129',
    '1::2::3',
    '::1]/x',
    '1.2.3.4/',
  ])('%j is refused', text => expect(canonicalRange(text)).toBeUndefined());

  it('matches the same addresses as the BlockList of Node.js', () => {
    const random = randomFor('ban ranges');
    for (let i = 0; i < cases(100); i++) {
      const isV6 = random.chance(0.5);
      const parts = (count: number, values: string[]) =>
        Array.from({ length: count }, () => random.pick(values));
      const address = () =>
        isV6 ? ['2001', ...parts(7, ['0', '0', '0', '8001'])].join(':') : parts(4, ['0', '129']).join('.');
      const [network, other, bits] = [address(), address(), random.below(isV6 ? 129 : 33)];
      const expected = new BlockList();
      expected.addSubnet(network, bits, isV6 ? 'ipv6' : 'ipv4');
      const list = listOf({ kind: 'address', who: canonicalRange(`${network}/${bits}`) });
      const isBanned = list.find({ ...CLIENT, address: other }, 0) !== undefined;
      expect(isBanned, `${other} in ${network}/${bits}`).toBe(expected.check(other, isV6 ? 'ipv6' : 'ipv4'));
    }
  });
});

describe('a ban', () => {
  it.each<[Partial<Ban>, boolean]>([
    [{ who: 'a' }, true],
    [{ who: 'b' }, false],
    [{ who: 'a', tenant: 'acme' }, true],
    [{ who: 'a', tenant: 'other' }, false],
    [{ kind: 'user', who: 'a' }, false],
    [{ kind: 'user', who: 'bob' }, true],
    [{ kind: 'user', who: 'acme/bob' }, true],
    [{ kind: 'address', who: '10.0.0.0/8', tenant: 'other' }, false],
    [{ untilMs: 100 }, false],
    [{ untilMs: 101 }, true],
  ])('of %j matches: %s', (target, matches) => {
    expect(listOf(target).find(CLIENT, 100) !== undefined).toBe(matches);
  });

  it('ends with its record, and leaves other ranges of the same length', () => {
    const [one, other] = ['10.0.0.0/8', '11.0.0.0/8'].map(who => ({ kind: 'address', who }) as const);
    const list = listOf(one, one, other);
    list.apply([change(one)[0], undefined]);
    expect(list.find(CLIENT, 0)).toBeUndefined();
    expect(list.find({ ...CLIENT, address: '11.0.0.1' }, 0)).toMatchObject(other);
  });

  it.each(['null', '7', '{', '{"kind":"address","who":"x","reason":"","by":"","atMs":0}'])(
    'is not made of the record %s',
    text => {
      const list = new BanList();
      expect([list.apply([change({})[0], text]), list.isEmpty]).toEqual([false, true]);
    },
  );
});
