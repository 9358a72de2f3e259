import { describe, expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { limitsInForce } from '../../../../src/broker/config/limits.js';
import { authOf, listenersOf } from '../../../../src/broker/config/listeners.js';
import { translate } from '../../../../src/broker/config/mosquitto.js';
import { isSessionOf, parseMosquittoConf } from '../../../../src/broker/config/mosquitto-conf.js';
import { STRICT } from '../../../../src/common/base/queue-limits.js';
import { queuePolicyOf } from '../../../../src/common/base/queue-policy.js';

const MACHINE = { memoryBytes: 2 ** 32, interfaces: new Map([['lo', '127.0.0.1']]) };

/** Parses lines that are separated by `;` or newlines. `included` holds the files of every `include_dir`. */
function parse(text: string, included?: Record<string, string>) {
  const fileOf = ([file, lines]: [string, string]) => ({ file, text: lines.replaceAll(';', '\n') });
  return parseMosquittoConf(fileOf(['m.conf', text]), () => included && Object.entries(included).map(fileOf));
}

function read(text: string, included?: Record<string, string>, dynamic?: object) {
  const files = {
    faults: () => [],
    withoutRevocationList: () => [],
    read: () => dynamic && JSON.stringify(dynamic),
  };
  const { settings, problems, notes, dynamicSecurity } = translate(parse(text, included), files, MACHINE);
  const open = [...settings]
    .filter(([key, value]) => /^listeners\..*\.enabled$/.test(key) && value)
    .map(([key]) => key.split('.')[1])
    .map(name => {
      const get = (key: string) => settings.get(`listeners.${name}.${key}`);
      return `${name} ${get('socketFile') ?? `${get('host')}:${get('port')}`}`;
    });
  return { settings: Object.fromEntries(settings), open, problems, notes, dynamicSecurity };
}

const TLS = 'certfile c.pem; keyfile k.pem';
const CERTIFICATE = `${TLS}; cafile ca.pem; require_certificate true; crlfile crl.pem`;

describe('a mosquitto.conf', () => {
  it("keeps mosquitto's window of messages in flight", () => {
    expect(read('').settings).toMatchObject({ 'limits.inflightOutboundMax': 20 });
  });

  it('names the key that admits web pages, if a WebSocket listener on loopback lists no origins', () => {
    const notesOf = (lines: string) =>
      read(`allow_anonymous true; ${lines}`).notes.filter(note => note.includes('listeners.ws.origins'));
    expect(notesOf('listener 9001 127.0.0.1; protocol websockets')).toHaveLength(1);
    expect(
      notesOf('listener 9001 127.0.0.1; protocol websockets; websockets_origin https://a.example'),
    ).toEqual([]);
    expect(notesOf('listener 9001; protocol websockets')).toEqual([]);
  });

  it("without a size limit takes the packets that the machine's memory allows, also into queues", () => {
    const { packetBytesMax, queueBytesMax } = limitsInForce(limitsOf(''));
    expect(packetBytesMax).toBe(40 * 2 ** 20);
    expect(queueBytesMax).toBeGreaterThan(packetBytesMax);
    expect(read('').notes).toContainEqual(expect.stringContaining('packets may have 40 MiB'));
  });

  it('keeps QoS 0 for absent clients, and the births of Sparkplug', () => {
    const plugin = 'plugin /usr/lib/mosquitto_sparkplug_aware.so';
    const { settings, problems } = read(
      `listener 1883; allow_anonymous true; queue_qos0_messages true; ${plugin}`,
    );
    expect(settings).toMatchObject({ 'features.queueQos0': true, 'features.sparkplugAware': true });
    expect(problems).toEqual([]);
  });

  it.each([
    ['true', 'false', true],
    ['true', 'true', undefined],
    ['false', 'false', undefined],
  ])(
    'with queue_qos0_messages %s and cleansession %s, a bridge has storeQos0: %s',
    (queues, isClean, stores) => {
      const bridge = `connection up; address far; cleansession ${isClean}; topic a/# out`;
      const { settings } = read(
        `listener 1883; allow_anonymous true; queue_qos0_messages ${queues}; ${bridge}`,
      );
      expect(settings['bridges.up.storeQos0']).toBe(stores);
    },
  );

  const limitsOf = (text: string) => loadConfig({ set: [], env: {}, values: read(text).settings }).limits;

  it.each([
    'max_queued_messages 0',
    'max_queued_messages 1000',
    'max_queued_messages 5000',
    'max_queued_bytes 0',
    'max_queued_messages 0; max_queued_bytes 0',
    'max_queued_messages 0; max_queued_bytes 100000000',
  ])('has no shorter queues with "%s" than without', text => {
    const boundsOf = (node: ReturnType<typeof limitsOf>) =>
      (['clean', 'connected', 'away'] as const).flatMap(kind => {
        const { limits, budgetBytes, growthSeconds } = queuePolicyOf(limitsInForce(node), kind);
        return [
          limits.queueMessagesMax,
          limits.queueBytesMax,
          budgetBytes,
          growthSeconds,
          node.burstBytesMax,
        ];
      });
    const without = boundsOf(limitsOf(''));
    expect(boundsOf(limitsOf(text)).filter((bound, at) => bound < without[at]!)).toEqual([]);
  });

  it.each([
    ['max_queued_messages 100', { queueMessagesMax: 100, strictLimits: STRICT.MESSAGES }],
    ['max_queued_bytes 50000', { queueBytesMax: 50_000, strictLimits: STRICT.BYTES }],
    ['max_queued_messages 1000', { strictLimits: 0 }],
    ['persistent_client_expiration 0d', { sessionExpirySecondsMax: 0xffff_ffff }],
    ['allow_anonymous true; listener 1; max_topic_alias 0; listener 2', { topicAliasMax: 10 }],
  ])('keeps and accepts what mosquitto does with "%s"', (text, limits) => {
    expect(limitsInForce(limitsOf(text))).toMatchObject(limits);
  });

  it('may name an interface for WebSocket', () => {
    const { open } = read('allow_anonymous true; listener 18883 lo; protocol websockets');
    expect(open).toEqual(['ws 127.0.0.1:18883']);
  });

  it('becomes listeners, users, rights and limits', () => {
    const text = `
      per_listener_settings false
      listener 1883 # plain
      listener 8883 10.0.0.1 # secure
      ${CERTIFICATE}
      listener 9001; protocol websockets; enable_proxy_protocol 2; websockets_origin https://a.example
      password_file /etc/mosquitto/my passwords; acl_file /etc/mosquitto/acl; allow_anonymous false # no
      max_queued_messages 0; max_inflight_messages 40; max_packet_size 100000; persistent_client_expiration 90s
      persistence true; persistence_location /var/lib/mosquitto/
      log_type error; log_type notice; sys_interval 60`;
    const { settings, problems, notes } = read(text);
    expect(settings).toEqual({
      'auth.aclFile': '/etc/mosquitto/acl',
      'auth.anonymous': false,
      'auth.deniedWills': 'drop',
      'listeners.tls.auth.certificateLogin': 'never',
      'auth.passwordFile': '/etc/mosquitto/my passwords',
      'auth.widerSubscriptions': 'filter',
      'limits.inflightOutboundMax': 40,
      'limits.packetBytesMax': 100_000,
      'limits.clientIdBytesMax': 65_535,
      'limits.subscriptionsPerSessionMax': 1_000_000,
      'limits.topicBytesMax': 65_535,
      'limits.topicLevelBytesMax': 65_535,
      'limits.topicLevelsMax': 201,
      'limits.sessionExpirySecondsMax': 90,
      'listeners.tcp.enabled': true,
      'listeners.tcp.host': '0.0.0.0',
      'listeners.tcp.port': 1883,
      'listeners.tls.caFile': 'ca.pem',
      'listeners.tls.crlFile': 'crl.pem',
      'listeners.tls.certFile': 'c.pem',
      'listeners.tls.clientCertificate': 'required',
      'listeners.tls.enabled': true,
      'listeners.tls.host': '10.0.0.1',
      'listeners.tls.keyFile': 'k.pem',
      'listeners.tls.port': 8883,
      'listeners.ws.enabled': true,
      'listeners.ws.host': '0.0.0.0',
      'listeners.ws.origins': ['https://a.example'],
      'listeners.ws.path': '*',
      'listeners.ws.port': 9001,
      'listeners.ws.proxyProtocol': true,
      'log.level': 'info',
      'sys.intervalSeconds': 60,
    });
    expect([problems, notes]).toEqual([
      [],
      ['clean sessions', 'wills'].map(text => expect.stringContaining(text)),
    ]);
    expect(parse(text).database).toBe('/var/lib/mosquitto/mosquitto.db');
  });

  it.each([
    ['', ['tcp 127.0.0.1:1883'], { 'auth.anonymous': true }],
    ['password_file p', ['tcp 127.0.0.1:1883'], { 'auth.anonymous': true }],
    ['password_file p; allow_anonymous false', ['tcp 127.0.0.1:1883'], { 'auth.anonymous': false }],
    ['bind_address 127.0.0.1; password_file p', ['tcp 127.0.0.1:1883'], { 'auth.anonymous': false }],
    [`port 1884; ${TLS}; allow_anonymous true`, ['tls 0.0.0.0:1884'], {}],
    [
      'max_connections -1; listener 1; max_connections 5; allow_anonymous 1',
      ['tcp 0.0.0.0:1'],
      { 'listeners.tcp.connectionsMax': 5 },
    ],
    [
      `listener 1; protocol websockets; ${CERTIFICATE}; use_identity_as_username true`,
      ['wss 0.0.0.0:1'],
      {
        'listeners.wss.clientCertificate': 'required',
        'listeners.wss.auth.certificateLogin': 'always',
        'listeners.wss.tenant': 'default',
        'auth.anonymous': false,
      },
    ],
    [
      `listener 1; ${TLS}; tls_version tlsv1.3; ciphers A:B; ciphers_tls1.3 TLS_C; allow_anonymous true`,
      ['tls 0.0.0.0:1'],
      { 'listeners.tls.tlsVersionMin': 'TLSv1.3', 'listeners.tls.ciphers': 'TLS_C:A:B' },
    ],
    [
      'psk_file keys; listener 1; psk_hint my hint; use_identity_as_username true; password_file p',
      ['tls 0.0.0.0:1'],
      {
        'listeners.tls.pskFile': 'keys',
        'listeners.tls.pskHint': 'my hint',
        'listeners.tls.tenant': 'default',
        'listeners.tls.auth.certificateLogin': 'always',
        'auth.anonymous': false,
      },
    ],
    [
      'per_listener_settings true; listener 1; psk_hint h; psk_file a; password_file p; listener 2; psk_hint h; psk_file b; password_file p',
      ['tls 0.0.0.0:1', 'tls-2 0.0.0.0:2'],
      {
        'listeners.tls.pskFile': 'a',
        'listeners.tls-2.pskFile': 'b',
        'listeners.tls.auth.certificateLogin': 'never',
        'auth.passwordFile': 'p',
      },
    ],
    [
      `plugin_load users /lib/mosquitto_password_file.so; plugin_opt_password_file p
       global_plugin C:\\Program Files\\mosquitto_acl_file.dll; plugin_opt_acl_file a
       allow_anonymous true; listener 1; listener_allow_anonymous false; plugin_use users; accept_protocol_versions 4, 5`,
      ['tcp 0.0.0.0:1'],
      { 'auth.passwordFile': 'p', 'auth.aclFile': 'a', 'auth.anonymous': false, 'features.mqtt31': false },
    ],
  ])('translates %j without a problem', (text, open, settings) => {
    expect(read(text)).toMatchObject({ open, settings, problems: [] });
  });

  it.each([
    ['', 'TLSv1.2', 'DEFAULT:!aNULL:!eNULL:!LOW:!EXPORT:!SSLv2:@STRENGTH'],
    ['; ciphers A; ciphers_tls1.3 TLS_C', 'TLSv1.2', 'A'],
    ['; tls_version tlsv1.3', undefined, undefined],
  ])("keeps mosquitto's versions and ciphers for pre-shared keys (%j)", (more, versionMax, ciphers) => {
    const { settings } = read(`listener 1; psk_hint h; psk_file k; use_identity_as_username true${more}`);
    expect(settings['listeners.tls.tlsVersionMax']).toBe(versionMax);
    expect(settings['listeners.tls.ciphers']).toBe(ciphers);
  });

  it('presents no certificate where the user comes from a pre-shared key', () => {
    const { settings } = read(
      `listener 1; ${CERTIFICATE}; psk_hint h; psk_file k; use_identity_as_username true`,
    );
    expect(Object.keys(settings).filter(key => key.endsWith('File'))).toEqual(['listeners.tls.pskFile']);
  });

  it('keeps the file from which mosquitto completes its own chain', () => {
    const { settings } = read(`listener 1; ${TLS}; cafile chain.pem`);
    expect(settings['listeners.tls.caFile']).toBe('chain.pem');
    expect(settings['listeners.tls.clientCertificate']).toBeUndefined();
  });

  it.each([
    [1, [expect.stringContaining('intermediate certificates of c.pem')]],
    [2, []],
  ])('names a capath that may complete a certfile of %i certificates', (count, problems) => {
    const pem = '-----BEGIN CERTIFICATE-----\n'.repeat(count);
    const files = { faults: () => [], read: () => pem, withoutRevocationList: () => [] };
    const conf = parse(`listener 1; ${TLS}; capath certs; allow_anonymous true`);
    expect(translate(conf, files, MACHINE).problems).toEqual(problems);
  });

  it('names the clients that TLS would refuse here', () => {
    const files = {
      faults: () => [],
      read: () => '',
      withoutRevocationList: (...names: string[]) => [names.join()],
    };
    const text = `listener 1; ${CERTIFICATE}; tls_version tlsv1.1; use_identity_as_username true`;
    expect(translate(parse(text), files, MACHINE).problems).toEqual([
      expect.stringContaining('versions before TLS 1.2 are refused'),
      expect.stringContaining('crl.pem has no revocation list of the authority "ca.pem,crl.pem"'),
    ]);
  });

  it.each([
    'bind_interface eth0',
    'mount_point a/',
    'use_username_as_clientid true',
    'allow_zero_length_clientid false',
    'clientid_prefixes a',
    'socket_domain ipv6',
    'protocol http_api',
    'psk_hint h',
    'require_certificate true',
    'enable_proxy_protocol 2; proxy_protocol_v2_require_tls true',
    'auth_plugin /lib/go-auth.so; auth_opt_backends http',
    'global_plugin /lib/mosquitto_dynamic_security.so',
    'password_file p; plugin /lib/mosquitto_password_file.so; plugin_opt_password_file q',
    'allow_anonymous false',
    'include_dir /missing',
    'option_of_a_later_version true',
    'per_listener_settings true; per_listener_settings false',
    'port 2; max_qos 1',
    'psk_hint h; psk_file k; use_subject_as_username true',
    `${TLS}; use_identity_as_username true`,
    `${TLS}; require_certificate true; capath d`,
    `${CERTIFICATE}; use_subject_as_username true; acl_file a`,
  ])('opens no listener with %j', text => {
    const { open, problems } = read(`allow_anonymous true; listener 1; ${text}`);
    expect(open).toEqual([]);
    expect(problems).not.toEqual([]);
  });

  it('gives each listener its own users and rights', () => {
    const { settings, open, problems } = read(`per_listener_settings true
      listener 1; password_file p; acl_file a
      listener 2 127.0.0.1; allow_anonymous true
      listener 2 ::1; password_file other
      listener 0 /m.sock; allow_anonymous true; listener 0 /n.sock; allow_anonymous true`);
    expect([open, problems]).toEqual([
      ['tcp 0.0.0.0:1', 'tcp-2 127.0.0.1:2', 'tcp-2-2 ::1:2', 'unix /m.sock', 'unix-2 /n.sock'],
      [],
    ]);
    const config = loadConfig({ set: [], env: {}, values: settings });
    expect(listenersOf(config).at(-1)).toMatchObject({ socketMode: '600' });
    expect(
      listenersOf(config)
        .map(listener => authOf(config, listener))
        .slice(0, 3),
    ).toMatchObject([
      { anonymous: false, passwordFile: 'p', aclFile: 'a', widerSubscriptions: 'filter' },
      { anonymous: true, passwordFile: undefined, aclFile: undefined },
      { anonymous: false, passwordFile: 'other', aclFile: undefined },
    ]);
  });

  it('writes a closed listener with its own logins, so that enabling it keeps them', () => {
    const { settings } = read(`per_listener_settings true; listener 1 127.0.0.1; allow_anonymous true
      listener 2; ${TLS}; mount_point a/; password_file p`);
    expect(settings).toMatchObject({
      'listeners.tls.enabled': false,
      'listeners.tls.auth.passwordFile': 'p',
    });
  });

  describe('with dynamic security', () => {
    const PLUGIN = 'listener 1; plugin /lib/mosquitto_dynamic_security.so; plugin_opt_config_file d.json';
    const secret = { password: `${'A'.repeat(86)}==`, salt: 'c2FsdA==', iterations: 101 };
    const role = { rolename: 'own', acls: [{ acltype: 'publishClientSend', topic: '%u/%c/#', allow: true }] };
    const file = { roles: [role], clients: [{ username: 'ann', ...secret, roles: [role] }] };

    it('fills in patterns only for mosquitto 2.1', () => {
      const topicsOf = (more: object) =>
        read(PLUGIN, {}, { ...file, ...more }).dynamicSecurity!.users[0]!.rules.map(({ topic }) => topic);
      expect([topicsOf({}), topicsOf({ changeIndex: 1 })]).toEqual([['%u/%c/#'], [`ann/\${clientid}/#`]]);
    });

    it('leaves out users that it cannot restrict as mosquitto did', () => {
      const clients = [
        { username: 'a', clientid: 'c' },
        { username: 'b/c' },
        { username: 'd', disabled: true },
      ];
      const { dynamicSecurity, problems } = read(
        PLUGIN,
        {},
        { clients: clients.map(one => ({ ...one, ...secret })) },
      );
      expect(dynamicSecurity).toMatchObject({ users: [], leftOut: ['a', 'b/c', 'd'] });
      expect(problems).toEqual([
        expect.stringContaining('bound to a client id'),
        expect.stringContaining('another tenant'),
      ]);
    });

    it.each(['password_file p', 'acl_file a', `${CERTIFICATE}; use_identity_as_username true`])(
      'is closed beside %s',
      line => {
        expect(read(`${PLUGIN}; ${line}`, {}, file).open).toEqual([]);
      },
    );
  });

  it('reads included files in the order of mosquitto, each from the default listener on', () => {
    const ordered = { 'B.conf': 'allow_anonymous false', 'a.conf': 'allow_anonymous true' };
    expect(read('listener 1; password_file p; include_dir d', ordered).settings['auth.anonymous']).toBe(
      false,
    );
    const { settings, problems } = read(
      'per_listener_settings true; listener 1; password_file p; include_dir d',
      {
        'a.conf': 'allow_anonymous true',
      },
    );
    expect(settings['auth.anonymous']).toBe(false);
    expect(problems).toEqual([expect.stringContaining('a.conf line 1: allow_anonymous is left out')]);
  });

  it('reports bridges without their secrets, and knows their sessions', () => {
    const text = `connection a; address x; remote_password secret; topic # both; max_keepalive 60
      connection b; remote_clientid r; connection c; local_clientid mine`;
    const { open, problems, notes } = read(text);
    expect(open).toHaveLength(1);
    expect(problems).toEqual(
      ['a', 'b', 'c'].map(name => expect.stringContaining(`the bridge ${name} is left out`)),
    );
    expect(notes[0]).toContain('m.conf line 5: max_keepalive binds only MQTT 5 clients');
    expect([...problems, ...notes].join()).not.toContain('secret');
    const ids = ['local.some.host.a', 'local.r', 'mine', 'local.host.b', 'local.host.c', 'a'];
    expect(ids.filter(id => parse(text).bridges.some(bridge => isSessionOf(bridge, id)))).toEqual(
      ids.slice(0, 3),
    );
  });

  it.each([
    ['allow_anonymous yes', 'm.conf line 1: allow_anonymous "yes" is neither true nor false'],
    ['listener x', 'is not a number'],
    ['persistent_client_expiration 90', 'does not end with'],
    ['listener 1; plugin_use x', 'is not the name of a plugin_load line'],
  ])('is refused with %j', (text, message) => {
    expect(() => read(text)).toThrow(message);
  });
});
