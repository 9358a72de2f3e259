import { hostname } from 'node:os';
import { describe, expect, it } from 'vitest';
import { loadConfig, withoutSecrets } from '../../../../src/broker/config/config.js';
import { translateBridges } from '../../../../src/broker/config/mosquitto-bridges.js';
import { parseMosquittoConf } from '../../../../src/broker/config/mosquitto-conf.js';
import { bridgeSettings } from '../../../support/unit/integrations/bridge/settings.js';

const VALID = { url: 'mqtt://far', topics: [{ filter: 'a/#' }], username: 'u', password: 'hunter2' };
const load = (more: object) =>
  loadConfig({ set: [], env: {}, values: bridgeSettings({ b: { ...VALID, ...more } }) });

describe('the settings of a bridge', () => {
  it('are printed without secrets', () => {
    expect(JSON.stringify(withoutSecrets(load({ url: 'wss://far/mqtt?token=hunter2' })))).not.toContain(
      'hunter2',
    );
  });

  it.each([
    [{ url: 'mqtt://u:hunter2@far' }, 'bridges.b.url'],
    [{ url: 'ftp://far' }, 'kafka://'],
    [{ url: 'http://u:hunter2@far' }, 'have keys of their own'],
    [{ url: 'kafka://far' }, 'must end with a Kafka topic'],
    [{ url: 'kafka://far/a/b' }, 'must end with a Kafka topic'],
    [{ url: 'kafka://far/t', username: undefined }, 'both a username and a password'],
    [{ url: 'kafka://far/t', caFile: 'ca.pem' }, 'kafkas://'],
    [{ url: 'postgres://u:hunter2@far' }, 'a host and a database'],
    [{ url: 'postgres://u:hunter2%@far/iot' }, '%25'],
    [{ url: 'postgres://far/iot?hunter2' }, 'no parameter but sslmode'],
    [{ url: 'postgres://far/iot?sslmode=hunter2' }, 'takes one sslmode'],
    [{ url: 'postgres://far/iot?sslmode=disable&sslmode=require' }, 'takes one sslmode'],
    [{ url: 'postgres://far/iot?sslrootcert=ca.pem' }, 'use the key caFile, or caPem in a stored'],
    [{ url: 'postgres://far/iot?passfile=x' }, 'or password in a stored'],
    [{ url: 'postgres://me:a#b@far/iot' }, 'in its password; write them as %23'],
    [{ url: 'postgres://me:1/b@far/iot' }, 'in its password; write them as %23'],
    [{ url: 'postgres://me:a?b@far/iot' }, 'in its password; write them as %23'],
    [{ url: 'postgres://u:hunter2@a:1,b:2/iot' }, 'several hosts'],
    [{ url: 'kafka://a,b/t' }, 'several hosts'],
    [{ url: 'postgres://far/iot', statement: 'select 1' }, 'bridges.b.statement'],
    [{ url: 'postgres://far/iot?sslmode=disable', caFile: 'ca.pem' }, 'has keys for TLS'],
    [{ url: 'postgres://far/iot', username: undefined }, 'needs a user'],
    [{ url: ['http://far', 'mqtt://far'] }, 'urls of different kinds'],
    [{ url: 'http://far', topics: [{ filter: '#', direction: 'both' }] }, 'only sends'],
    [{ url: 'http://far', headers: { a: 'hunter2\n' } }, 'values in ASCII'],
    [{ url: 'http://far', table: 't' }, 'table does not apply to a bridge to HTTP'],
    [{ url: 'http://far', durable: false, storeQos0: true }, 'without being durable'],
    [{ durable: false }, 'durable does not apply to a bridge to an MQTT broker'],
    [{ caFile: 'ca.pem' }, 'must begin with mqtts://'],
    [{ url: 'mqtts://far', certFile: 'c.pem' }, 'both certFile and keyFile'],
    [{ passwordFile: 'p' }, 'only one of'],
    [{ topics: [{ filter: '#', remotePrefix: 'plant7' }] }, 'a prefix usually ends with /'],
    [{ topics: [{ filter: '$share/g/a' }] }, 'is not shared'],
    [{ topics: [{ filter: '$SYS/#', direction: 'in' }] }, 'needs a localPrefix'],
    [{ topics: [{ filter: '#', qos: 3 }] }, 'bridges.b.topics[0].qos'],
    [{ notificationTopic: 'a/#' }, 'bridges.b.notificationTopic'],
    [{ notifications: 'both', clientId: 'a#' }, 'needs a notificationTopic'],
    [{ topics: undefined }, 'bridges.b.topics is missing'],
    [{ pasword: 'hunter2' }, 'pasword'],
  ])('are refused with a reason and without secrets: %j', (more, reason) => {
    expect(() => load(more)).toThrow(reason);
    expect(() => load(more)).not.toThrow('hunter2');
  });
});

describe("mosquitto's bridges", () => {
  function read(lines: string, isInDoubt = false) {
    const text = `connection Up; address far; ${lines}`.replaceAll(';', '\n');
    const findings = { settings: new Map(), problems: [], notes: [] };
    translateBridges(parseMosquittoConf({ file: 'm.conf', text }, () => []).bridges, isInDoubt, findings);
    const { bridges } = loadConfig({ set: [], env: {}, values: Object.fromEntries(findings.settings) });
    return { ...findings, bridge: bridges.up };
  }

  it("keep mosquitto's defaults", () => {
    expect(read('topic # # all').bridge).toMatchObject({
      url: ['mqtt://far:1883'],
      version: '3.1.1',
      clientId: `${hostname()}.Up`,
      keepAliveSeconds: 60,
      notifications: 'both',
      queueWhileDisconnected: true,
      topics: [{ filter: '#', direction: 'out', qos: 0, localPrefix: '', remotePrefix: '' }],
    });
  });

  it('are translated with their topics, logins and certificates', () => {
    const { bridge, problems, notes } = read(`addresses a:8883 ::1:443; bridge_protocol_version mqttv50
      bridge_cafile /ca; bridge_certfile /c; bridge_keyfile /k; bridge_alpn x-amzn-mqtt-ca; bridge_outgoing_retain false
      remote_username u; remote_password hunter 2; remote_clientid id; restart_timeout 2 9; bridge_max_packet_size 999
      topic # both 2 "" r/; topic "" in 1 l r; topic "a b/#" out 1 l/ ""`);
    expect(problems).toEqual([]);
    expect(notes.join()).not.toContain('hunter');
    expect(bridge).toMatchObject({
      url: ['mqtts://a:8883', 'mqtts://[::1]:443'],
      version: '5',
      caFile: '/ca',
      alpn: 'x-amzn-mqtt-ca',
      password: 'hunter 2',
      clientId: 'id',
      reconnectMinMs: 2_000,
      reconnectMaxMs: 9_000,
      packetBytesMax: 999,
      topics: [
        { filter: '#', direction: 'out', qos: 2, remotePrefix: 'r/', retain: false },
        { filter: '#', direction: 'in', qos: 2, remotePrefix: 'r/', retain: true },
        { filter: '', direction: 'in', localPrefix: 'l', remotePrefix: 'r' },
        { filter: 'a b/#' },
      ],
    });
  });

  it.each([
    ['cleansession true', { cleanStart: true, queueWhileDisconnected: false }],
    ['cleansession true; local_cleansession false', { cleanStart: true, queueWhileDisconnected: true }],
    ['bridge_capath /certs', { url: ['mqtts://far:1883'], caDir: '/certs' }],
    ['notifications false', { notifications: 'off' }],
    [
      'notification_topic a/b; notifications_local_only true',
      { notifications: 'local', notificationTopic: 'a/b' },
    ],
  ])('take %s', (lines, settings) => {
    expect(read(`topic #; ${lines}`)).toMatchObject({ bridge: settings, problems: [] });
  });

  it.each([
    ['topic $share/g/x in 1', [{ filter: '$share/g/x', direction: 'in' }]],
    ['topic x in 1 l/ $share/g/', [{ filter: '$share/g/x', localPrefix: '', remotePrefix: '' }]],
    ['topic a/b out 1; topic a/# out 1 "" r/', [{ filter: 'a/#' }, { filter: 'a/b' }]],
    [
      'topic a both 0; topic a out 2',
      [
        { direction: 'out', qos: 2 },
        { direction: 'in', qos: 0 },
        { direction: 'out', qos: 2 },
      ],
    ],
  ])('map the topics of %s as mosquitto does', (lines, topics) => {
    expect(read(lines)).toMatchObject({ bridge: { topics }, problems: [] });
  });

  it.each([
    ['topic a/# out 0; topic a/b out 1', 'give the two lines one QoS'],
    ['topic #; bridge_insecure true', 'set serverName'],
  ])('are translated with a problem and its remedy: %s', (lines, remedy) => {
    expect(read(lines)).toMatchObject({ bridge: {}, problems: [expect.stringContaining(remedy)] });
  });

  it.each([
    'bridge_psk 00',
    'bridge_require_ocsp true',
    'bridge_tls_version tlsv1.3',
    'bridge_bind_address 10.0.0.1',
    'bridge_unknown 1',
    'local_username limited',
    'start_type once',
    'topic a sideways',
  ])('are left out with %s', line => {
    const { bridge, problems } = read(`topic #; ${line}`);
    expect([bridge, problems]).toEqual([
      undefined,
      [expect.stringMatching(/the bridge Up is left out.* import again/)],
    ]);
  });

  it('are left out if the rest of the file is in doubt', () => {
    expect(read('topic #', true).bridge).toBeUndefined();
  });
});
