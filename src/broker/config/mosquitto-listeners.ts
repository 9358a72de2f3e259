import { isIPv6 } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';
import type { ListenerKind } from './listeners.js';
import type { Translation } from './mosquitto.js';
import { firstWord, integerOf, isOn, type Listener, lastOf, type Plugin, wordOf } from './mosquitto-conf.js';
import { type DynamicSecurity, translateDynamicSecurity } from './mosquitto-dynsec.js';
import {
  checksCertificates,
  logsInByCertificate,
  speaksTls,
  type TlsFileReader,
  takesPsk,
  tlsKeysOf,
  tlsLossesOf,
} from './mosquitto-tls.js';
import { isLoopback } from './security.js';

/**
 * Maps mosquitto's listeners to ours. Each of them has one of three outcomes:
 *
 * | outcome | when |
 * | --- | --- |
 * | open | our listener can be at least as strict as it was |
 * | written with `enabled: false` | it has a restriction without an equivalent, which the operator may give up |
 * | left out | no listener of ours could serve its clients |
 *
 * The first listener of each kind becomes the standard one, and the others are named by kind and port. If all have the
 * same users and rights, these are written to `auth`. Otherwise each listener gets its own, and inherits nothing.
 */

/** Examines the files that a mosquitto.conf names. */
export interface AccessFiles extends TlsFileReader {
  /** Returns the reasons why ShoalMQ would allow more with a password or ACL file than mosquitto does. */
  faults(kind: 'password' | 'acl', file: string): readonly string[];
}

/** The values of the `auth` keys that a listener needs. */
interface Access {
  readonly anonymous: boolean;
  readonly passwordFile?: string | undefined;
  readonly login?: readonly object[] | undefined;
  readonly aclFile?: string | undefined;
  readonly rights?: readonly object[] | undefined;
  readonly widerSubscriptions?: 'filter' | undefined;
}

const DYNAMIC_SECURITY = 'mosquitto_dynamic_security';
const SPARKPLUG_AWARE = 'mosquitto_sparkplug_aware';

/** The plugins that come with mosquitto 2.1 and decide nothing about access, each with the consequence of its absence. */
const HARMLESS_PLUGINS: ReadonlyMap<string, string> = new Map([
  ['mosquitto_persist_sqlite', 'the sessions and retained messages of its database are not imported'],
]);

/** Adds the listeners and `auth` to `result`. With `isClosed`, no listener is enabled. */
export function translateListeners(
  all: readonly Listener[],
  isClosed: boolean,
  files: AccessFiles,
  result: Translation,
): void {
  const { settings, problems } = result;
  const listeners = all.filter(listener => {
    const unusable = unusableReason(listener);
    if (unusable !== undefined) problems.push(`${nameOf(listener)} is left out: ${unusable}`);
    return unusable === undefined;
  });
  if (listeners.some(({ security }) => security.plugins.some(({ library }) => library === SPARKPLUG_AWARE)))
    settings.set('features.sparkplugAware', true);
  const dynamic = dynamicSecurityOf(listeners, files);
  if (typeof dynamic === 'object') {
    result.dynamicSecurity = dynamic;
    problems.push(...dynamic.problems);
  }
  const accesses = listeners.map(listener => accessOf(listener, result.dynamicSecurity));
  const isShared = accesses.every(access => isDeepStrictEqual(access, accesses[0]));
  if (isShared) writeAccess('auth', accesses[0] ?? { anonymous: false }, settings);
  for (const kind of ['tcp', 'ws']) settings.set(`listeners.${kind}.enabled`, false);
  for (const [at, listener] of listeners.entries()) {
    const obstacles = [
      ...loginObstacles(listener, files),
      ...dynamicObstacles(listener, dynamic),
      ...optionObstacles(listener),
    ];
    const key = freeKey(listener, settings);
    const isOpen = !isClosed && obstacles.length === 0;
    writeListener(key, listener, isOpen, result);
    if (!isShared) writeAccess(`${key}.auth`, accesses[at]!, settings);
    problems.push(...obstacles, ...lossesOf(key, listener, isOpen), ...tlsLossesOf(key, listener, files));
  }
  writeSharedLimits(listeners, result);
}

function freeKey(listener: Listener, settings: Translation['settings']): string {
  const kind = kindOf(listener);
  const names = kind === 'unix' ? ['unix'] : [kind, `${kind}-${listener.port}`];
  for (let at = 0; ; at++) {
    const key = `listeners.${names[at] ?? `${names.at(-1)}-${at - names.length + 2}`}`;
    if (!settings.has(`${key}.port`) && !settings.has(`${key}.socketFile`)) return key;
  }
}

function writeAccess(section: string, access: Access, settings: Translation['settings']): void {
  for (const [key, value] of Object.entries(access))
    if (value !== undefined) settings.set(`${section}.${key}`, value);
}

function nameOf({ source, port, address }: Listener): string {
  return `${source}: ${port === 0 ? `the socket ${address}` : `port ${port}`}`;
}

function kindOf(listener: Listener): ListenerKind {
  const { port, options } = listener;
  if (port === 0) return 'unix';
  const isSecure = speaksTls(listener);
  if (wordOf(options, 'protocol') === 'websockets') return isSecure ? 'wss' : 'ws';
  return isSecure ? 'tls' : 'tcp';
}

/** Returns why no listener of ours can stand for this one, even with fewer restrictions. */
function unusableReason(listener: Listener): string | undefined {
  const { port, address, options, security } = listener;
  const protocol = wordOf(options, 'protocol') ?? 'mqtt';
  const requestsCertificate = isOn(options, 'require_certificate');
  const isSecure = speaksTls(listener);
  if (port === 0 && (isSecure || protocol !== 'mqtt' || address === undefined))
    return 'a Unix socket needs a path, and speaks neither TLS nor WebSocket';
  if (protocol !== 'mqtt' && protocol !== 'websockets') return `protocol ${protocol} has no match`;
  if (takesPsk(listener)) {
    if (security.pskFile === undefined) return 'it has psk_hint, but no psk_file';
    return security.userFrom === 'subject' ? 'it has psk_hint with use_subject_as_username' : undefined;
  }
  if (requestsCertificate && !isSecure)
    return 'it has require_certificate, but no certfile; if a proxy checks the certificates, add a listener with proxyCertificatesFrom';
  if (isSecure && !requestsCertificate && security.userFrom !== 'connect')
    return 'mosquitto refused all its clients, because it takes the user from a certificate without require_certificate';
  return undefined;
}

function dynamicPluginsOf({ security }: Listener): Plugin[] {
  return security.plugins.filter(({ library }) => library === DYNAMIC_SECURITY);
}

function accessOf(listener: Listener, dynamic: DynamicSecurity | undefined): Access {
  const { allowsAnonymous, passwordFiles, aclFiles } = listener.security;
  const [aclFile] = aclFiles;
  const isByCertificate = logsInByCertificate(listener);
  const anonymous = allowsAnonymous && !isByCertificate;
  if (dynamicPluginsOf(listener).length > 0) {
    const widerSubscriptions = dynamic?.filtersDeliveries ? 'filter' : undefined;
    return { anonymous, login: [{ kind: 'users' }], rights: [{ kind: 'rules' }], widerSubscriptions };
  }
  const passwordFile = isByCertificate ? undefined : passwordFiles[0];
  return {
    anonymous,
    passwordFile,
    aclFile,
    widerSubscriptions: aclFile === undefined ? undefined : 'filter',
  };
}

/** Translates the file of the dynamic security plugin, if a listener has it. Returns a string if that is impossible. */
function dynamicSecurityOf(
  listeners: readonly Listener[],
  files: AccessFiles,
): DynamicSecurity | string | undefined {
  const plugins = listeners.flatMap(dynamicPluginsOf);
  if (plugins.length === 0) return undefined;
  const { source } = plugins[0]!;
  const [path, ...others] = new Set(plugins.map(({ options }) => options.get('config_file')));
  if (others.length > 0)
    return `${source}: the listeners have different dynamic security files, and there is one store of users`;
  const text = path && files.read(path);
  if (text === undefined)
    return `${source}: the dynamic security file ${path ?? 'is not named, and'} cannot be read`;
  return translateDynamicSecurity(text, path!);
}

function dynamicObstacles(listener: Listener, dynamic: DynamicSecurity | string | undefined): string[] {
  if (dynamicPluginsOf(listener).length === 0) return [];
  if (typeof dynamic === 'string') return [dynamic];
  const { passwordFiles, aclFiles } = listener.security;
  const isMixed = passwordFiles.length + aclFiles.length > 0 || logsInByCertificate(listener);
  return isMixed
    ? [
        `${nameOf(listener)} has other users or rights beside dynamic security: add them to its auth.login and auth.rights`,
      ]
    : [];
}

/** Returns the restrictions on users and rights that the `auth` keys cannot express. */
function loginObstacles(listener: Listener, files: AccessFiles): string[] {
  const { passwordFiles, aclFiles, plugins, userFrom, allowsEmptyClientId } = listener.security;
  const { anonymous, passwordFile, login, aclFile } = accessOf(listener, undefined);
  const isByCertificate = logsInByCertificate(listener);
  const name = nameOf(listener);
  const found = plugins
    .filter(
      ({ library }) =>
        !HARMLESS_PLUGINS.has(library) && library !== DYNAMIC_SECURITY && library !== SPARKPLUG_AWARE,
    )
    .map(
      ({ source, library }) => `${source}: the plugin ${library} has no match: auth.plugin takes JavaScript`,
    );
  if (found.length === 0 && !anonymous && !isByCertificate && (passwordFile ?? login) === undefined)
    found.push(`${name} admitted nobody in mosquitto: it has neither password_file nor allow_anonymous true`);
  if (passwordFiles.length > 1) found.push(`${name} has several password files: merge them into one`);
  if (aclFiles.length > 1) found.push(`${name} has several ACL files: merge them into one`);
  if (isByCertificate && userFrom === 'subject' && aclFile !== undefined)
    found.push(`${name} has use_subject_as_username: name the users in ${aclFile} by their common names`);
  if (!allowsEmptyClientId)
    found.push(`${name} has allow_zero_length_clientid false: here a client without an id is given one`);
  if (passwordFile !== undefined) found.push(...files.faults('password', passwordFile));
  if (aclFile !== undefined) found.push(...files.faults('acl', aclFile));
  return found;
}

/** Returns the listener's own restrictions that have no equivalent. */
function optionObstacles(listener: Listener): string[] {
  const { options, address } = listener;
  const found: string[] = [];
  const refuse = (name: string, advice: string, applies = true) => {
    const line = lastOf(options, name);
    if (line !== undefined && applies) found.push(`${line.source}: ${name} has no match: ${advice}`);
  };
  refuse('bind_interface', "set the listener's host to the address of that interface");
  refuse('mount_point', 'give the listener a tenant instead');
  for (const [name, advice] of [
    ['use_username_as_clientid', 'a client could choose any id; in the ACL file, write %u instead of %c'],
    ['proxy_protocol_v2_require_tls', 'let the proxy refuse connections without TLS'],
  ] as const)
    refuse(name, advice, isOn(options, name));
  if (checksCertificates(listener) && lastOf(options, 'cafile') === undefined)
    found.push(`${nameOf(listener)} has no cafile: put the authorities into one file, and set it as caFile`);
  const isIpv6Only = wordOf(options, 'socket_domain') === 'ipv6' && !isIPv6(address ?? '');
  if (isIpv6Only || /^[0:]*::[0:]*$/.test(address ?? ''))
    found.push(`${nameOf(listener)} served only IPv6: set its host to one address, because :: includes IPv4`);
  return found;
}

/** Returns the ways in which a listener serves less than it did in mosquitto. */
function lossesOf(key: string, listener: Listener, isOpen: boolean): string[] {
  const found = isOpen ? [] : [`${nameOf(listener)} is closed: ${key}.enabled is false until you change it`];
  for (const { source, library } of listener.security.plugins)
    if (HARMLESS_PLUGINS.has(library))
      found.push(`${source}: the plugin ${library} has no match: ${HARMLESS_PLUGINS.get(library)}`);
  return found;
}

/** The listener options that decide nothing about access and have no equivalent, each with the behaviour here. */
const NOTES: ReadonlyMap<string, string> = new Map([
  ['disable_client_cert_date_checks', 'expired certificates are refused'],
  ['http_dir', 'let a web server serve files'],
  ['listener_auto_id_prefix', 'assigned client ids begin with shoal-'],
  ['tls_engine', 'the private key must be a PEM file'],
]);

function writeListener(
  key: string,
  listener: Listener,
  isOpen: boolean,
  { settings, notes }: Translation,
): void {
  const { port, address, options } = listener;
  const kind = kindOf(listener);
  const set = (name: string, value: unknown) => {
    if (value !== undefined) settings.set(`${key}.${name}`, value);
  };
  if (kind === 'unix' || key !== `listeners.${kind}`) set('kind', kind);
  set('enabled', isOpen);
  if (kind === 'unix') {
    set('socketFile', address);
    // mosquitto leaves the permissions to its umask, which usually lets only its own user connect.
    set('socketMode', '600');
    notes.push(`${nameOf(listener)} admits only the broker's own user: ${key}.socketMode can admit others`);
  } else {
    set('port', port);
    set('host', address ?? '0.0.0.0');
  }
  const limit = lastOf(options, 'max_connections');
  if (limit !== undefined && integerOf(limit) > 0)
    set('connectionsMax', Math.min(integerOf(limit), 100_000_000));
  if (speaksTls(listener)) for (const [name, value] of Object.entries(tlsKeysOf(listener))) set(name, value);
  // A slash in the name of a certificate or key means nothing to mosquitto, and must not choose a tenant.
  if (logsInByCertificate(listener)) set('tenant', DEFAULT_TENANT);
  if (lastOf(options, 'enable_proxy_protocol') !== undefined) set('proxyProtocol', true);
  const origins = options.filter(({ name }) => name === 'websockets_origin').map(firstWord);
  if (kind === 'ws' || kind === 'wss') {
    set('path', '*');
    if (origins.length > 0) set('origins', origins);
    else if (address !== undefined && isLoopback(address))
      notes.push(
        `${nameOf(listener)} is on loopback, so while it admits anonymous clients, it serves only web pages of this machine: list other sites in ${key}.origins`,
      );
  }
  for (const { name, source } of options)
    if (NOTES.has(name)) notes.push(`${source}: ${name} has no match: ${NOTES.get(name)}`);
}

/** mosquitto's default of `max_topic_alias`. */
const TOPIC_ALIASES_DEFAULT = 10;

const VERSION_KEYS = [
  ['3', 'features.mqtt31'],
  ['4', 'features.mqtt311'],
  ['5', 'features.mqtt5'],
] as const;

/** Translates the limits that mosquitto has for each listener and ShoalMQ has for the whole broker. */
function writeSharedLimits(listeners: readonly Listener[], { settings, problems }: Translation): void {
  const linesOf = (name: string) => {
    const lines = listeners.map(({ options }) => lastOf(options, name));
    return {
      given: lines.filter(line => line !== undefined),
      isUniform: isUniform(lines.map(line => line?.value)),
    };
  };
  const report = ({ name, source }: { name: string; source: string }) =>
    problems.push(`${source}: ${name} now applies to all listeners together`);
  const qos = linesOf('max_qos');
  const qosMax = Math.min(2, ...qos.given.map(integerOf));
  if (qosMax < 2) settings.set('limits.qosMax', qosMax);
  if (qosMax < 2 && !qos.isUniform) qos.given.forEach(report);
  const aliases = linesOf('max_topic_alias').given.map(integerOf);
  const ofOthers = aliases.length < listeners.length ? TOPIC_ALIASES_DEFAULT : 0;
  if (aliases.length > 0) settings.set('limits.topicAliasMax', Math.max(ofOthers, ...aliases));
  const versions = linesOf('accept_protocol_versions');
  for (const [version, key] of VERSION_KEYS)
    if (versions.given.some(({ value }) => !value.split(/[,\s]+/).includes(version)))
      settings.set(key, false);
  if (!versions.isUniform) versions.given.forEach(report);
}

function isUniform(values: readonly unknown[]): boolean {
  return new Set(values).size <= 1;
}
