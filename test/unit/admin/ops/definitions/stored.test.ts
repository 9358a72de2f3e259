import { expect, it } from 'vitest';
import { checkBridge, checkChain } from '../../../../../src/admin/ops/definitions/stored.js';
import { configLeaves, factsOf } from '../../../../../src/broker/config/keys.js';

it('a stored bridge takes no key that the schema knows as a path', () => {
  const keys = [...configLeaves().keys()].filter(
    key => key.startsWith('bridges.') && factsOf(key).holds === 'path',
  );
  expect(keys).toContain('bridges.NAME.caDir');
  for (const key of keys) {
    const settings = { url: 'mqtts://a.example', topics: [{ filter: 'x' }], [key.split('.')[2]]: 'local' };
    expect(checkBridge('a', settings), key).toMatch(/names no local file/);
  }
});

it.each([
  ['login', { kind: 'passwordFile', file: 'local' }],
  ['login', { kind: 'plugin', module: 'local' }],
  ['login', { kind: 'jwt', secretFile: 'local' }],
  ['login', { kind: 'postgres', passwordFile: 'local' }],
  ['rights', { kind: 'aclFile', file: 'local' }],
  ['rights', { kind: 'http', url: 'https://a.example', caFile: 'local' }],
] as const)('the stored chain %s refuses %j', (name, link) => {
  expect(checkChain(name, { links: [link] }).problem).toMatch(/names no local file or plugin/);
});

it('an empty chain is refused, because it would allow everything', () => {
  expect(checkChain('rights', { links: [] }).problem).toMatch(/needs a source/);
});
