import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { loadConfig, withoutSecrets } from '../../../../src/broker/config/config.js';
import {
  authOf,
  authSettingsOf,
  listenersOf,
  strictListenersOf,
} from '../../../../src/broker/config/listeners.js';
import { planReload } from '../../../../src/broker/config/reload.js';
import { assertSecure } from '../../../../src/broker/config/security.js';
import { withChains } from '../../../../src/broker/config/stored-chains.js';
import { webSocketsOf } from '../../../../src/program/node/threads/listeners.js';

/** Loads assignments that are separated by blanks. `~` stands for `listeners.`. */
const load = (text: string, env = {}) =>
  loadConfig({ set: text.replaceAll('~', 'listeners.').split(/\s+/).filter(Boolean), env });
const OWN = '~own.kind=tcp ~own.port=1884';
const PSK = '~own.kind=tls ~own.port=1884 ~own.pskFile=p';
const own = (text: string) => {
  const config = load(`${OWN} ${text}`);
  const listener = listenersOf(config).at(-1)!;
  return { ...listener, ...authOf(config, listener) };
};

describe('named listeners', () => {
  it('come from the environment too, after the standard ones', () => {
    const env = {
      SHOALMQ_LISTENERS__MY_SOCKET__KIND: 'unix',
      SHOALMQ_LISTENERS__MY_SOCKET__SOCKETFILE: 's',
      SHOALMQ_LISTENERS__TCP__CONNECTIONSMAX: '7',
    };
    expect(listenersOf(load('', env))).toMatchObject([
      { name: 'tcp', connectionsMax: 7 },
      { name: 'ws' },
      { name: 'my_socket', kind: 'unix', socketFile: 's', socketMode: '660' },
    ]);
  });

  it.each([
    ['~tpc.port=1', /did you mean listeners.tcp.port\? \(a further listener needs listeners.tpc.kind/],
    ['~own.kind=tcp', /listeners.own.port is missing/],
    ['~own.kind=unix', /listeners.own.socketFile is missing/],
    ['~own.kind=udp', /allowed is tcp \| tls \| ws \| wss \| unix/],
    ['~ws.limits.qosMax=3', /listeners.ws.limits.qosMax is .*allowed is a whole number 0 to 2/],
    ['~ws.limits.qosmaks=1', /did you mean listeners.ws.limits.qosMax\?/],
    ['~ws.limits.burstBytesMax=1', /because limits.burstBytesMax cannot differ between listeners/],
    ['~ws.features.queueQos0=true', /because features.queueQos0 cannot differ between listeners/],
    ['~ws.kind=tcp', /allowed is ws/],
    [`${OWN} ~own.prot=1`, /did you mean listeners.own.port\?/],
    [`${OWN} ~own.certFile=c`, /is not a key of a tcp listener/],
    ['~own.kind=tls ~own.port=1', /listeners.own.certFile is missing/],
    ['~own.kind=tcp ~own.port=1883', /listeners.own and listeners.tcp both listen on 127.0.0.1:1883/],
    ['~own.kind=tls ~own.port=1 ~own.pskFile=p ~own.certFile=c', /listeners.own.keyFile is missing/],
    [`${PSK} ~own.clientCertificate=required ~own.caFile=a`, /listeners.own.certFile is missing/],
    [`${PSK} ~own.tlsVersionMin=TLSv1.3 ~own.tlsVersionMax=TLSv1.2`, /is below listeners.own.tlsVersionMin/],
    [`${PSK} ~own.tlsVersionMin=TLSv1.1`, /only if listeners.own.ciphers has @SECLEVEL=0/],
    ['~tcp.proxyCertificatesFrom=10.0.0.1', /needs listeners.tcp.proxyProtocol/],
    [
      '~tcp.proxyProtocol=true ~tcp.proxyCertificatesFrom=proxy.example',
      /allowed are IP addresses and ranges/,
    ],
    ['~plantFloor.kind=tcp', /a name is a lower-case letter/],
    ['~constructor.kind=tcp', /is not a key/],
    [`~own.kind=unix ~own.socketFile=${'x'.repeat(104)}`, /is too long/],
    [`${OWN} ~own.auth.anonymous=false`, /nobody could connect/],
    [
      `${OWN} ~own.auth.login=[{"kind":"http","url":"secret"}]`,
      /^listeners.own.auth.login\[0\].url(?!.*secret)/,
    ],
  ])('are refused with %s', (text, message) => {
    expect(() => load(text)).toThrow(message);
  });

  it('replace the logins and the rules of auth separately, and never inherit anonymous with logins of their own', () => {
    const shared = 'auth.passwordFile=p auth.aclFile=a auth.anonymous=true';
    expect(own(shared)).toMatchObject({ passwordFile: 'p', aclFile: 'a', anonymous: true });
    expect(own(`${shared} ~own.auth.login=[{"kind":"users"}]`)).toMatchObject({
      passwordFile: undefined,
      anonymous: undefined,
      aclFile: 'a',
    });
    expect(own(`${shared} ~own.auth.rights=[]`)).toMatchObject({ passwordFile: 'p', aclFile: undefined });
  });

  it('serve other machines only with authentication or where they say anonymous', () => {
    const check = (text: string) => () => assertSecure(load(`${OWN} ~own.host=0.0.0.0 ${text}`));
    expect(check('')).toThrow('listeners.own would serve other machines');
    expect(check('auth.passwordFile=p auth.anonymous=true ~own.auth.login=[]')).toThrow('listeners.own');
    expect(check('~tcp.auth.passwordFile=p')).toThrow('listeners.own');
    expect(check('~own.auth.anonymous=true')).not.toThrow();
    const hosts = ['', '~own.auth.anonymous=true', '~own.auth.login=[]'].map(text =>
      own(`auth.passwordFile=p ${text}`),
    );
    expect(hosts).toMatchObject([{ host: '0.0.0.0' }, { host: '127.0.0.1' }, { host: '127.0.0.1' }]);
  });

  it('hide the secrets of their chains', () => {
    const config = load(
      `${OWN} ~own.auth.rights=[{"kind":"http","url":"http://h/?k=secret","headers":{"a":"secret"}}]`,
    );
    expect(JSON.stringify(withoutSecrets(config))).not.toContain('secret');
  });
});

describe('the plan of a reload', () => {
  it('takes what can change, and keeps the rest for a restart', () => {
    const plan = planReload(
      load(''),
      load(
        `${OWN} ~ws.enabled=false ~tcp.port=1 ~tcp.connectionsMax=2 log.level=debug log.format=json limits.qosMax=1 limits.topicLevelsMax=3`,
      ),
    );
    expect(plan.applied).toEqual([
      'log.level',
      'limits.qosMax',
      'listeners.tcp.connectionsMax',
      'listeners.ws',
      'listeners.own',
    ]);
    expect(plan.needRestart).toEqual(['log.format', 'limits.topicLevelsMax', 'listeners.tcp.port']);
    expect(plan.config).toEqual(
      load(`${OWN} ~ws.enabled=false ~tcp.connectionsMax=2 log.level=debug limits.qosMax=1`),
    );
  });

  it('refuses the file of another node', () => {
    expect(() => planReload(load('node.dataDir=a'), load('node.dataDir=b'))).toThrow('not meant for it');
    expect(planReload(load('node.dataDir=a'), load('node.dataDir=./a log.level=debug')).applied).toEqual([
      'log.level',
    ]);
  });

  it('never opens a socket that stays on all addresses', () => {
    const running = load('auth.passwordFile=p');
    for (const wanted of ['', 'auth.passwordFile=p ~tcp.host=127.0.0.1 ~tcp.auth.anonymous=true'])
      expect(() => planReload(running, load(wanted))).toThrow('old socket on 0.0.0.0:1883');
    expect(() => planReload(running, load('~tcp.host=0.0.0.0'))).toThrow('without any authentication');
    expect(planReload(load(''), running).needRestart).toEqual(['listeners.tcp.host', 'listeners.ws.host']);
  });
});

it.each([
  [PSK, true],
  [`${PSK} ~own.certFile=c ~own.keyFile=k`, false],
  [`${PSK} ~own.certFile=c ~own.keyFile=k ~own.auth.anonymous=false`, true],
  [`${OWN} ~own.proxyProtocol=true ~own.proxyCertificatesFrom=10.0.0.0/24,::1`, false],
  [
    `${OWN} ~own.proxyProtocol=true ~own.proxyCertificatesFrom=10.0.0.0/24,::1 ~own.auth.anonymous=false`,
    true,
  ],
])('%s may serve other machines: %s', (text, isSecure) => {
  const config = load(`${text} ~own.host=0.0.0.0`);
  if (isSecure) assertSecure(config);
  else expect(() => assertSecure(config)).toThrow('without any authentication');
});

describe('the WebSocket library', () => {
  const WSS = '~wss.enabled=true ~wss.certFile=c ~wss.keyFile=k';
  const choiceOf = (name: string, text: string) => {
    const config = load(`${WSS} ${text}`);
    return webSocketsOf(listenersOf(config).find(one => one.name === name)!, config.limits)!;
  };

  it.each([
    '~ws.backlog=4096',
    '~ws.proxyProtocol=true',
    '~ws.path=/:device',
    '~wss.onePacketPerMessage=true',
    '~wss.tlsRecordBytes=1024',
    '~wss.tlsVersionMin=TLSv1.3',
    '~wss.tlsVersionMax=TLSv1.2',
    '~wss.ciphers=HIGH',
    '~wss.pskFile=p',
    '~wss.caFile=a',
    '~wss.clientCertificate=required ~wss.caFile=a',
    'limits.connectTimeoutMs=60000',
  ])('is ws with %s, and the reason names that key', setting => {
    const key = setting.replace('~', 'listeners.').split('=')[0]!;
    const name = setting.startsWith('~wss') ? 'wss' : 'ws';
    for (const library of ['auto', 'uWebSockets.js'])
      expect(choiceOf(name, `~${name}.library=${library} ${setting}`)).toEqual({
        library: 'ws',
        reason: expect.stringContaining(key),
      });
  });

  it('is ws for wss, unless the listener asks for the other', () => {
    expect(choiceOf('wss', '')).toEqual({
      library: 'ws',
      reason: expect.stringContaining('only on request'),
    });
    const plain = choiceOf('ws', '~ws.library=uWebSockets.js');
    expect(choiceOf('wss', '~wss.library=uWebSockets.js')).toEqual(plain);
    expect(plain.reason === undefined).toBe(plain.library === 'uWebSockets.js');
  });

  it.each(['ed448', 'rsa-pss', 'ec -pkeyopt ec_paramgen_curve:secp256k1'])('is ws for a key of %s', kind => {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-key-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    execFileSync('openssl', `req -x509 -newkey ${kind} -nodes -subj /CN=a -keyout k -out c`.split(' '), {
      cwd: folder,
      stdio: 'ignore',
    });
    const files = `~wss.certFile=${folder}/c ~wss.keyFile=${folder}/k`;
    expect(choiceOf('wss', `~wss.library=uWebSockets.js ${files}`).reason).toContain(
      `the ${kind.split(':').at(-1)} key`,
    );
  });
});

it('trustedProxies takes only addresses and ranges', () => {
  expect(load('~ws.trustedProxies=10.0.0.0/8,::1').listeners.ws).toMatchObject({
    trustedProxies: ['10.0.0.0/8', '::1'],
  });
  expect(() => load('~ws.trustedProxies=proxy.example')).toThrow(
    'listeners.ws.trustedProxies has "proxy.example"',
  );
});

describe('stored chains', () => {
  it('auth.requireLogins serves other machines, and no stored chain lets anonymous clients in then', () => {
    const config = load('auth.requireLogins=true');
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
    const config = load('listeners.ws.auth.passwordFile=own');
    expect([strictListenersOf(config), strictListenersOf(config, ['login'])]).toEqual([[], ['tcp']]);
  });
});
