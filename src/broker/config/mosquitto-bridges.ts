import { hostname } from 'node:os';
import { bridgeErrors } from './bridges.js';
import { translateTopics, unequalOverlaps } from './mosquitto-bridge-topics.js';
import { type Bridge, type Directive, firstWord, integerOf, isOn, lastOf } from './mosquitto-conf.js';

/**
 * Translates mosquitto's bridges (mosquitto.conf(5), "Configuring bridges"). A bridge is left out if it has an option
 * without an equivalent that could restrict what it passes on, whom it trusts, or when it connects. Any other
 * difference that can change what the other broker gets is a problem with a remedy, and the bridge is translated all the same.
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
  bridge_capath: 'caDir',
  bridge_certfile: 'certFile',
  bridge_keyfile: 'keyFile',
  notification_topic: 'notificationTopic',
};

/** The other options that are translated, or that make no difference here. */
const KNOWN: ReadonlySet<string> = new Set(
  (
    'address addresses topic cleansession keepalive_interval restart_timeout try_private start_type ' +
    'bridge_protocol_version bridge_outgoing_retain bridge_max_packet_size bridge_session_expiry_interval ' +
    'bridge_receive_maximum bridge_tls_version bridge_tls_use_os_certs bridge_insecure bridge_require_ocsp ' +
    'local_clientid local_cleansession round_robin idle_timeout threshold notifications ' +
    'notifications_local_only bridge_attempt_unsubscribe bridge_max_topic_alias bridge_reload_type ' +
    'bridge_tcp_keepalive bridge_tcp_user_timeout'
  ).split(' '),
);

/** The remedies for the options that leave a bridge out. */
const REMEDIES: Readonly<Record<string, string>> = {
  bridge_psk: 'use a certificate or a password',
  bridge_identity: 'use a certificate or a password',
  bridge_require_ocsp: 'remove it if the bridge may do without that check',
  bridge_tls_version: 'remove it, and the bridge uses TLS 1.3 wherever the other broker offers it',
  bridge_bind_address: "remove it, and choose the source address in the system's routes",
  local_username: "remove it, and narrow the topic lines to that user's rights",
  local_password: 'remove it',
  start_type: 'remove it if the bridge may stay connected',
};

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
    const settings = settingsOf(bridge, findings.settings.get('features.queueQos0') === true);
    const obstacles = [
      ...(isInDoubt ? ['the access rules of this file are not certain (solve the other problems)'] : []),
      ...(translated.has(key) ? [`another bridge is named ${key} here (rename one)`] : []),
      ...bridge.options.flatMap(obstaclesOf),
      ...bridgeErrors({ [key]: settings }),
    ];
    if (obstacles.length > 0) {
      findings.problems.push(
        `${source}: the bridge ${name} is left out: ${obstacles.join('; ')}. Change mosquitto.conf, and import again`,
      );
      continue;
    }
    translated.add(key);
    for (const [field, value] of Object.entries(settings))
      findings.settings.set(`bridges.${key}.${field}`, value);
    const named = (text: string) => `${source}: the bridge ${name} ${text}`;
    findings.problems.push(...problemsOf(bridge).map(named));
    findings.notes.push(...notesOf(bridge).map(named));
  }
}

function obstaclesOf(line: Directive): string[] {
  const { name } = line;
  const isKnown = KNOWN.has(name) || Object.hasOwn(TEXTS, name);
  const isStricter =
    (name === 'start_type' && firstWord(line) !== 'automatic') ||
    (name === 'bridge_tls_version' && firstWord(line) === 'tlsv1.3') ||
    (name === 'bridge_require_ocsp' && isOn([line], name));
  const remedy = Object.hasOwn(REMEDIES, name) ? REMEDIES[name] : 'remove it if the bridge may do without it';
  return isKnown && !isStricter ? [] : [`${name.slice(0, 40)} has no match (${remedy})`];
}

function settingsOf({ name, options }: Bridge, queuesQos0: boolean): object {
  // The same client id lets the bridge continue its session at the other broker.
  const settings: Record<string, unknown> = { url: urlsOf(options), clientId: `${hostname()}.${name}` };
  for (const line of options) {
    if (Object.hasOwn(TEXTS, line.name)) settings[TEXTS[line.name]!] = line.value;
  }
  settings.version = versionOf(options) === 'mqttv50' ? '5' : '3.1.1';
  const numberOf = (option: string) => {
    const line = lastOf(options, option);
    return line === undefined ? 0 : integerOf(line);
  };
  const [least, most = least] = lastOf(options, 'restart_timeout')
    ?.value.replace(/#.*/, '')
    .match(/\d+/g) ?? [5, 30];
  const optional = {
    cleanStart: isOn(options, 'cleansession'),
    keepAliveSeconds: numberOf('keepalive_interval') || 60,
    packetBytesMax: numberOf('bridge_max_packet_size'),
    sessionExpirySeconds: numberOf('bridge_session_expiry_interval'),
    inflightMax: numberOf('bridge_receive_maximum'),
    reconnectMinMs: 1_000 * Number(least),
    reconnectMaxMs: 1_000 * Number(most),
  };
  for (const [key, value] of Object.entries(optional)) if (value) settings[key] = value;
  if (!isOn(options, 'try_private', true)) settings.bridgeFlag = false;
  if (isOn(options, 'local_cleansession', optional.cleanStart)) settings.queueWhileDisconnected = false;
  else if (queuesQos0) settings.storeQos0 = true;
  if (isOn(options, 'notifications', true))
    settings.notifications = isOn(options, 'notifications_local_only') ? 'local' : 'both';
  settings.topics = translateTopics(options);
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

function versionOf(options: readonly Directive[]): string {
  const line = lastOf(options, 'bridge_protocol_version');
  return line === undefined ? 'mqttv311' : firstWord(line);
}

function problemsOf({ options }: Bridge): string[] {
  const insecure =
    "checks the other broker's name: set serverName if its certificate has another name than its address";
  const overlapping = versionOf(options) === 'mqttv50' ? [] : unequalOverlaps(options);
  return [
    ...(isOn(options, 'bridge_insecure') ? [insecure] : []),
    ...overlapping.map(
      both =>
        `sends a message that matches ${both} at the higher QoS, where mosquitto may use the lower: give the two lines one QoS`,
    ),
  ];
}

function notesOf({ options }: Bridge): string[] {
  const has = (...names: string[]) => options.some(({ name }) => names.includes(name));
  const notes: readonly (readonly [boolean, string])[] = [
    [has('password', 'remote_password'), 'has its password in this file: passwordFile can take its place'],
    [Array.isArray(urlsOf(options)), 'tries its addresses in turn, and stays with the one that works'],
    [versionOf(options) === 'mqttv31', 'speaks MQTT 3.1.1 instead of 3.1'],
    [
      versionOf(options) === 'mqttv50' && unequalOverlaps(options).length > 0,
      'sends a message that matches several topic lines once, at their highest QoS',
    ],
    [
      isOn(options, 'bridge_tls_use_os_certs'),
      "does not read the system's authorities: set caDir to their folder, such as /etc/ssl/certs",
    ],
    [has('bridge_tcp_keepalive', 'bridge_tcp_user_timeout'), 'finds a dead link by keepAliveSeconds alone'],
  ];
  return notes.filter(([applies]) => applies).map(([, note]) => note);
}
