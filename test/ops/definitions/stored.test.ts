import { expect, it } from 'vitest';
import { loadConfig } from '../../../src/config/config.js';
import { configLeaves, factsOf } from '../../../src/config/keys.js';
import { authSettingsOf, strictListenersOf } from '../../../src/config/listeners.js';
import { assertSecure } from '../../../src/config/security.js';
import { withChains } from '../../../src/config/stored-chains.js';
import { RecordsGate } from '../../../src/mqtt/auth/records-gate.js';
import { allFields } from '../../../src/ops/definitions/fields.js';
import { checkBridge, checkChain } from '../../../src/ops/definitions/stored.js';
import { probeCertificates } from '../../../src/ops/monitor/probes.js';
import { IS_AUTHORITY, issue } from '../../e2e/certificates.js';

const configOf = (...set: string[]) => loadConfig({ set, env: {} });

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

it('the fields of a form have the checks of the schema, and only the keys of their kind', () => {
  const { bridge, login, rights } = allFields();
  expect(bridge.mqtt.find(({ key }) => key === 'inflightMax')).toMatchObject({
    type: 'integer',
    min: 1,
    max: 65_535,
    default: '100',
  });
  expect(bridge.mqtt.find(({ key }) => key === 'version')?.choices).toEqual(['5', '3.1.1']);
  expect(bridge.postgres.filter(({ isRequired }) => isRequired).map(({ key }) => key)).toEqual([
    'url',
    'topics',
  ]);
  expect(bridge.postgres.filter(({ key }) => /^(table|gzip|clientId|caFile)$/.test(key))).toMatchObject([
    { key: 'table' },
  ]);
  expect([Object.keys(login), Object.keys(rights)]).toEqual([
    ['certificate', 'users', 'jwt', 'http', 'postgres'],
    ['rules', 'http', 'postgres'],
  ]);
});

it('auth.requireLogins serves other machines, and no stored chain lets anonymous clients in then', () => {
  const config = configOf('auth.requireLogins=true');
  assertSecure(config);
  expect(config.listeners.tcp.host).toBe('0.0.0.0');
  expect(authSettingsOf(config).byListener.get('tcp')?.login).toEqual([{ kind: 'users' }]);
  const stored = withChains(config, { login: { links: [{ kind: 'certificate' }], anonymous: true } });
  expect(authSettingsOf(stored).byListener.get('tcp')).toMatchObject({
    login: [{ kind: 'certificate' }],
    anonymous: undefined,
  });
});

it('only the listeners that use a stored chain refuse clients without a majority', () => {
  const config = configOf('listeners.ws.auth.passwordFile=own');
  expect([strictListenersOf(config), strictListenersOf(config, ['login'])]).toEqual([[], ['tcp']]);
});

it('a login waits until all chains that have arrived are open, even if the records become current meanwhile', () => {
  const gate = new RecordsGate(() => 0);
  const decisions: string[] = [];
  const handshake = { passGate: (): void => void decisions.push(gate.decide(handshake, 'tcp')) };
  handshake.passGate();
  gate.hold();
  gate.hold();
  gate.setStatus({ state: 'current', untilMs: 1, strictListeners: [] });
  gate.release();
  expect(decisions).toEqual(['wait']);
  gate.release();
  expect(decisions).toEqual(['wait', 'admit']);
});

it('the alarm for certificates watches the pasted ones of a bridge', async () => {
  const { cert } = issue('pasted', IS_AUTHORITY).identity;
  const config = configOf(
    'bridges.a.url=mqtts://a.example',
    'bridges.a.topics=[{filter: x}]',
    `bridges.a.caPem=${cert}`,
  );
  expect(await probeCertificates(config)).toMatchObject([{ key: 'bridges.a.caPem', part: 'authority' }]);
});
