import { hostname } from 'node:os';
import { bridgeFaults } from './bridges.js';
import { type Bridge, type Directive, firstWord, integerOf, isOn, lastOf } from './mosquitto-conf.js';

/**
 * Translates mosquitto's bridges (mosquitto.conf(5), "Configuring bridges"). A bridge is left out if it has an option
 * without an equivalent that could restrict what it passes on, whom it trusts, or when it connects.
 */

interface Findings {
  readonly settings: Map<string, unknown>;
  readonly problems: string[];
  readonly notes: string[];
}

const NAME_LENGTH_MAX = 32;

/** The options whose value is copied, with their keys. */
const TEXTS: Readonly<Record<string, string>> = {
  clientid: 'clientId',
  remote_clientid: 'clientId',
  username: 'username',
  remote_username: 'username',
  password: 'password',
  remote_password: 'password',
  bridge_alpn: 'alpn',
  bridge_cafile: 'caFile',
  bridge_certfile: 'certFile',
  bridge_keyfile: 'keyFile',
};

/** The other options that are translated, or that make no difference here. */
const KNOWN: ReadonlySet<string> = new Set(
  (
    'address addresses topic cleansession keepalive_interval restart_timeout try_private start_type ' +
    'bridge_protocol_version bridge_outgoing_retain bridge_max_packet_size bridge_session_expiry_interval ' +
    'bridge_receive_maximum bridge_tls_version bridge_tls_use_os_certs bridge_insecure bridge_require_ocsp ' +
    'local_clientid local_cleansession round_robin idle_timeout threshold notifications notification_topic ' +
    'notifications_local_only bridge_attempt_unsubscribe bridge_max_topic_alias bridge_reload_type ' +
    'bridge_tcp_keepalive bridge_tcp_user_timeout'
  ).split(' '),
);

/** Adds the bridges to `findings`. With `isInDoubt`, the file has options that may restrict them, and none is added. */
export function translateBridges(bridges: readonly Bridge[], isInDoubt: boolean, findings: Findings): void {
  const translated = new Set<string>();
  for (const bridge of bridges) {
    const { source, name } = bridge;
    const key = name
      .replace(/[^\w-]/g, '-')
      .toLowerCase()
      .replace(/^(?![a-z])/, 'bridge-')
      .slice(0, NAME_LENGTH_MAX);
    const settings = settingsOf(bridge);
    const obstacles = [
      ...(isInDoubt ? ['the access rules of this file are not certain'] : []),
      ...(translated.has(key) ? [`another bridge is named ${key} here`] : []),
      ...bridge.options.flatMap(obstaclesOf),
      ...bridgeFaults({ [key]: settings }),
    ];
    if (obstacles.length > 0) {
      findings.problems.push(`${source}: the bridge ${name} is left out: ${obstacles.join('; ')}`);
      continue;
    }
    translated.add(key);
    for (const [field, value] of Object.entries(settings))
      findings.settings.set(`bridges.${key}.${field}`, value);
    findings.notes.push(...notesOf(bridge).map(note => `${source}: the bridge ${name} ${note}`));
  }
}

function obstaclesOf(line: Directive): string[] {
  const { name } = line;
  const isKnown = KNOWN.has(name) || Object.hasOwn(TEXTS, name);
  const isStricter =
    (name === 'start_type' && firstWord(line) !== 'automatic') ||
    (name === 'bridge_tls_version' && firstWord(line) === 'tlsv1.3') ||
    (name === 'bridge_require_ocsp' && isOn([line], name));
  return isKnown && !isStricter ? [] : [`${name.slice(0, 40)} has no match`];
}

function settingsOf({ name, options }: Bridge): object {
  // The same client id lets the bridge continue its session at the other broker.
  const settings: Record<string, unknown> = { url: urlsOf(options), clientId: `${hostname()}.${name}` };
  for (const line of options) {
    if (Object.hasOwn(TEXTS, line.name)) settings[TEXTS[line.name]!] = line.value;
  }
  const version = lastOf(options, 'bridge_protocol_version');
  settings.version = version !== undefined && firstWord(version) === 'mqttv50' ? '5' : '3.1.1';
  const numberOf = (option: string) => {
    const line = lastOf(options, option);
    return line === undefined ? 0 : integerOf(line);
  };
  const [least, most = least] = lastOf(options, 'restart_timeout')?.value.match(/\d+/g) ?? [];
  const optional = {
    cleanStart: isOn(options, 'cleansession'),
    keepAliveSeconds: numberOf('keepalive_interval'),
    packetBytesMax: numberOf('bridge_max_packet_size'),
    sessionExpirySeconds: numberOf('bridge_session_expiry_interval'),
    inflightMax: numberOf('bridge_receive_maximum'),
    reconnectMinMs: 1_000 * Number(least),
    reconnectMaxMs: 1_000 * Number(most),
  };
  for (const [key, value] of Object.entries(optional)) if (value) settings[key] = value;
  if (!isOn(options, 'try_private', true)) settings.bridgeFlag = false;
  const keepsRetain = isOn(options, 'bridge_outgoing_retain', true);
  settings.topics = options
    .filter(line => line.name === 'topic')
    .flatMap(line => topicsOf(line, keepsRetain));
  return settings;
}

/** mosquitto uses TLS only if it has authorities. Its default port is 1883 in any case. */
function urlsOf(options: readonly Directive[]): string | string[] {
  const hasAuthorities = ['bridge_cafile', 'bridge_capath'].some(name => lastOf(options, name) !== undefined);
  const scheme = hasAuthorities || isOn(options, 'bridge_tls_use_os_certs') ? 'mqtts' : 'mqtt';
  const line = options.findLast(({ name }) => name === 'address' || name === 'addresses');
  const urls = (line?.value.replace(/\s#.*/, '').match(/\S+/g) ?? []).map(address => {
    const [, host = address, port = '1883'] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? [];
    return `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`;
  });
  return urls.length === 1 ? urls[0]! : urls;
}

/** Translates `topic PATTERN [[[DIRECTION] QOS] LOCAL-PREFIX REMOTE-PREFIX]`, where `""` stands for an empty word. */
function topicsOf({ value }: Directive, keepsRetain: boolean): object[] {
  const [pattern = '', ...rest] = value.match(/"[^"]*"|\S+/g) ?? [];
  const comment = rest.findIndex(word => word.startsWith('#'));
  const words = [pattern, ...(comment < 0 ? rest : rest.slice(0, comment))];
  const [filter, way = 'out', qos = '0', localPrefix, remotePrefix] = words.map(word =>
    word.replace(/^"(.*)"$/, '$1'),
  );
  const direction = way.toLowerCase();
  const topic = {
    filter,
    direction,
    qos: Number(qos),
    ...(localPrefix && { localPrefix }),
    ...(remotePrefix && { remotePrefix }),
  };
  if (keepsRetain || direction === 'in') return [topic];
  if (direction !== 'both') return [{ ...topic, retain: false }];
  return [
    { ...topic, direction: 'out', retain: false },
    { ...topic, direction: 'in' },
  ];
}

function notesOf({ options }: Bridge): string[] {
  const has = (...names: string[]) => options.some(({ name }) => names.includes(name));
  const notes: readonly (readonly [boolean, string])[] = [
    [isOn(options, 'notifications', true), 'publishes no notifications: "shoalmq bridges" shows its state'],
    [has('password', 'remote_password'), 'has its password in this file: passwordFile can take its place'],
    [
      isOn(options, 'bridge_insecure'),
      "checks the other broker's name: set serverName if its certificate has another",
    ],
    [Array.isArray(urlsOf(options)), 'tries its addresses in turn, and stays with the one that works'],
    [
      isOn(options, 'local_cleansession', isOn(options, 'cleansession')),
      'queues its outgoing messages while it is disconnected',
    ],
    [lastOf(options, 'bridge_protocol_version')?.value === 'mqttv31', 'speaks MQTT 3.1.1 instead of 3.1'],
  ];
  return notes.filter(([applies]) => applies).map(([, note]) => note);
}
