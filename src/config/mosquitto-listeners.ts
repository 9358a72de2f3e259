import { isIPv6 } from 'node:net';
import { type ListenerKind, STANDARD_LISTENERS } from './listeners.js';
import type { Translation } from './mosquitto.js';
import { firstWord, integerOf, isOn, type Listener, lastOf } from './mosquitto-conf.js';
import { isLoopback } from './security.js';

/**
 * Maps mosquitto's listeners to ours. ShoalMQ has one listener of each kind and one set of `auth` keys, so each of
 * mosquitto's listeners has one of three outcomes:
 *
 * | outcome | when |
 * | --- | --- |
 * | open | `auth` can be at least as strict as the listener was |
 * | written with `enabled: false` | it has a restriction without an equivalent, which the operator may give up |
 * | left out | its kind is taken, it is no MQTT port, or it needs other users or rights than the open listeners |
 *
 * Listeners that serve other machines are placed first, since local clients can use them too.
 */

/** Returns the reasons why ShoalMQ would allow more with a password or ACL file than mosquitto does. */
export type FileFaults = (kind: 'password' | 'acl', file: string) => readonly string[];

/** The values of the `auth` keys that a listener needs. A member is undefined if the listener works with any value. */
interface Access {
  readonly anonymous: boolean | undefined;
  readonly passwordFile: string | undefined;
  readonly aclFile: string | undefined;
  readonly certificateLogin: 'always' | 'never' | undefined;
}

interface Candidate {
  readonly listener: Listener;
  readonly access: Access;
  readonly isOpen: boolean;
}

/** The plugins that come with mosquitto 2.1 and decide nothing about access, each with the consequence of its absence. */
const HARMLESS_PLUGINS: ReadonlyMap<string, string> = new Map([
  ['mosquitto_persist_sqlite', 'the sessions and retained messages of its database are not imported'],
  ['mosquitto_sparkplug_aware', 'birth messages are not republished under $sparkplug'],
]);

/** Adds the listeners and `auth` to `result`. With `isClosed`, no listener is enabled. */
export function translateListeners(
  listeners: readonly Listener[],
  isClosed: boolean,
  fileFaults: FileFaults,
  result: Translation,
): void {
  const { settings, problems } = result;
  const candidates = listeners.flatMap((listener): Candidate[] => {
    const unusable = unusableReason(listener);
    if (unusable !== undefined) {
      problems.push(`${nameOf(listener)} is left out: ${unusable}`);
      return [];
    }
    const obstacles = [...loginObstacles(listener, fileFaults), ...optionObstacles(listener)];
    problems.push(...obstacles);
    return [{ listener, access: accessOf(listener), isOpen: !isClosed && obstacles.length === 0 }];
  });
  const { placed, shared } = place(candidates, problems);
  settings.set('auth.anonymous', shared?.anonymous ?? false);
  for (const key of ['passwordFile', 'aclFile', 'certificateLogin'] as const)
    if (shared?.[key] !== undefined) settings.set(`auth.${key}`, shared[key]);
  if (shared?.aclFile !== undefined) settings.set('auth.widerSubscriptions', 'filter');
  for (const kind of STANDARD_LISTENERS) {
    const candidate = placed.get(kind);
    if (candidate !== undefined) {
      writeListener(kind, candidate, result);
      problems.push(...lossesOf(kind, candidate, shared!));
    } else if (kind === 'tcp' || kind === 'ws') settings.set(`listeners.${kind}.enabled`, false);
  }
  const kept = [...placed.values()].map(({ listener }) => listener);
  writeSharedLimits(kept, result);
}

function nameOf({ source, port, address }: Listener): string {
  return `${source}: ${port === 0 ? `the socket ${address}` : `port ${port}`}`;
}

function kindOf({ options }: Listener): ListenerKind {
  const isSecure = lastOf(options, 'certfile') !== undefined;
  if (wordOf(options, 'protocol') === 'websockets') return isSecure ? 'wss' : 'ws';
  return isSecure ? 'tls' : 'tcp';
}

function wordOf(options: Listener['options'], name: string): string | undefined {
  const line = lastOf(options, name);
  return line && firstWord(line);
}

/** Returns why no listener of ours can stand for this one, even with fewer restrictions. */
function unusableReason({ port, options, security }: Listener): string | undefined {
  const protocol = wordOf(options, 'protocol') ?? 'mqtt';
  const asksForCertificate = isOn(options, 'require_certificate');
  const isSecure = lastOf(options, 'certfile') !== undefined;
  if (port === 0) return 'Unix sockets are not supported';
  if (protocol !== 'mqtt' && protocol !== 'websockets') return `protocol ${protocol} has no match`;
  if (lastOf(options, 'psk_hint') !== undefined) return 'pre-shared keys are not supported; use certificates';
  if (asksForCertificate && !isSecure) return 'it has require_certificate, but no certfile';
  if (isSecure && !asksForCertificate && security.userFrom !== 'connect')
    return 'mosquitto refused all its clients, because it takes the user from a certificate without require_certificate';
  return undefined;
}

function accessOf({ options, security }: Listener): Access {
  const { allowsAnonymous, passwordFiles, aclFiles, userFrom } = security;
  const hasCertificate = isOn(options, 'require_certificate');
  if (hasCertificate && userFrom !== 'connect')
    return {
      anonymous: undefined,
      passwordFile: undefined,
      aclFile: aclFiles[0],
      certificateLogin: 'always',
    };
  return {
    anonymous: allowsAnonymous,
    passwordFile: passwordFiles[0],
    aclFile: aclFiles[0],
    certificateLogin: hasCertificate ? 'never' : undefined,
  };
}

/** Returns the restrictions on users and rights that the `auth` keys cannot express. */
function loginObstacles(listener: Listener, fileFaults: FileFaults): string[] {
  const { passwordFiles, aclFiles, plugins, userFrom, allowsEmptyClientId } = listener.security;
  const { anonymous, passwordFile, aclFile, certificateLogin } = accessOf(listener);
  const name = nameOf(listener);
  const found = plugins
    .filter(({ library }) => !HARMLESS_PLUGINS.has(library))
    .map(
      ({ source, library }) => `${source}: the plugin ${library} has no match: auth.plugin takes JavaScript`,
    );
  if (found.length === 0 && anonymous === false && passwordFile === undefined)
    found.push(`${name} admitted nobody in mosquitto: it has neither password_file nor allow_anonymous true`);
  if (passwordFiles.length > 1) found.push(`${name} has several password files: merge them into one`);
  if (aclFiles.length > 1) found.push(`${name} has several ACL files: merge them into one`);
  if (certificateLogin === 'always' && userFrom === 'subject' && aclFile !== undefined)
    found.push(`${name} has use_subject_as_username: name the users in ${aclFile} by their common names`);
  if (!allowsEmptyClientId)
    found.push(`${name} has allow_zero_length_clientid false: here a client without an id is given one`);
  if (passwordFile !== undefined) found.push(...fileFaults('password', passwordFile));
  if (aclFile !== undefined) found.push(...fileFaults('acl', aclFile));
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
  const isSecure = lastOf(options, 'certfile') !== undefined;
  const hasCertificate = isOn(options, 'require_certificate');
  refuse('bind_interface', "set the listener's host to the address of that interface");
  refuse('mount_point', 'give its users a tenant of their own, as TENANT/NAME in the password file');
  refuse('crlfile', 'revoked certificates would be accepted', hasCertificate);
  refuse(
    'tls_version',
    'TLS 1.2 would be accepted',
    isSecure && wordOf(options, 'tls_version') === 'tlsv1.3',
  );
  for (const name of ['ciphers', 'ciphers_tls1.3'])
    refuse(name, 'the default ciphers of Node.js would be accepted', isSecure);
  for (const [name, advice] of [
    ['use_username_as_clientid', 'a client could choose any id; in the ACL file, write %u instead of %c'],
    ['proxy_protocol_v2_require_tls', 'let the proxy refuse connections without TLS'],
  ] as const)
    refuse(name, advice, isOn(options, name));
  if (hasCertificate && lastOf(options, 'cafile') === undefined)
    found.push(`${nameOf(listener)} has no cafile: put the authorities into one file, and set it as caFile`);
  const isIpv6Only = wordOf(options, 'socket_domain') === 'ipv6' && !isIPv6(address ?? '');
  if (isIpv6Only || /^[0:]*::[0:]*$/.test(address ?? ''))
    found.push(`${nameOf(listener)} served only IPv6: set its host to one address, because :: includes IPv4`);
  return found;
}

/** Assigns candidates to our listeners, and computes the strictest access among those that are assigned. */
function place(candidates: readonly Candidate[], problems: string[]) {
  const rank = ({ isOpen, listener: { address } }: Candidate) =>
    (isOpen ? 0 : 2) + (address !== undefined && isLoopback(address) ? 1 : 0);
  const placed = new Map<ListenerKind, Candidate>();
  let shared: Access | undefined;
  let hasOpen = false;
  for (const candidate of candidates.toSorted((left, right) => rank(left) - rank(right))) {
    const { listener, access, isOpen } = candidate;
    const kind = kindOf(listener);
    const taken = placed.get(kind)?.listener;
    const merged: Access | undefined = shared === undefined ? access : stricterOf(shared, access);
    // A disabled listener must be safe to enable, and must not cost an open listener its clients.
    const fits = merged !== undefined && (isOpen || !hasOpen || isSame(merged, shared!));
    if (taken !== undefined || !fits) {
      const reason =
        taken === undefined
          ? 'it needs other users or rights than the listeners that are kept, and auth applies to all'
          : `there is one listener of each kind, and listeners.${kind} has port ${taken.port}`;
      problems.push(`${nameOf(listener)} is left out: ${reason}`);
      continue;
    }
    placed.set(kind, candidate);
    shared = merged;
    hasOpen ||= isOpen;
  }
  return { placed, shared };
}

const ACCESS_KEYS = ['anonymous', 'passwordFile', 'aclFile', 'certificateLogin'] as const;

function isSame(left: Access, right: Access): boolean {
  return ACCESS_KEYS.every(key => left[key] === right[key]);
}

/** Returns an access that allows no more than either of the two, or undefined if there is none. */
function stricterOf(left: Access, right: Access): Access | undefined {
  const differs = (key: keyof Access) =>
    left[key] !== undefined && right[key] !== undefined && left[key] !== right[key];
  if (differs('passwordFile') || differs('aclFile') || differs('certificateLogin')) return undefined;
  return {
    anonymous: differs('anonymous') ? false : (left.anonymous ?? right.anonymous),
    passwordFile: left.passwordFile ?? right.passwordFile,
    aclFile: left.aclFile ?? right.aclFile,
    certificateLogin: left.certificateLogin ?? right.certificateLogin,
  };
}

/** Returns the ways in which a placed listener serves less than it did in mosquitto. */
function lossesOf(kind: ListenerKind, { listener, access, isOpen }: Candidate, shared: Access): string[] {
  const name = nameOf(listener);
  const found: string[] = [];
  if (!isOpen) found.push(`${name} is closed: listeners.${kind}.enabled is false until you change it`);
  const tighten = (text: string) => found.push(`${name} ${text}, because auth applies to all listeners`);
  if (access.anonymous === true && shared.anonymous === false) tighten('no longer admits anonymous clients');
  if (access.anonymous === true && access.passwordFile !== shared.passwordFile)
    tighten(`now checks user names against ${shared.passwordFile}`);
  if (access.aclFile !== shared.aclFile) tighten(`now has only the rights of ${shared.aclFile}`);
  const capath = lastOf(listener.options, 'capath');
  if (capath !== undefined && access.certificateLogin !== undefined)
    found.push(`${capath.source}: capath has no match: add its authorities to listeners.${kind}.caFile`);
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

function writeListener(kind: ListenerKind, candidate: Candidate, { settings, notes }: Translation): void {
  const { port, address, options } = candidate.listener;
  const set = (name: string, value: unknown) => {
    if (value !== undefined) settings.set(`listeners.${kind}.${name}`, value);
  };
  set('enabled', candidate.isOpen);
  set('port', port);
  set('host', address ?? '0.0.0.0');
  if (kind === 'tls' || kind === 'wss') {
    set('certFile', lastOf(options, 'certfile')?.value);
    set('keyFile', lastOf(options, 'keyfile')?.value);
  }
  if (isOn(options, 'require_certificate')) {
    set('caFile', lastOf(options, 'cafile')?.value);
    set('clientCertificate', 'required');
  }
  if (lastOf(options, 'enable_proxy_protocol') !== undefined) set('proxyProtocol', true);
  const origins = options.filter(({ name }) => name === 'websockets_origin').map(firstWord);
  if (origins.length > 0 && (kind === 'ws' || kind === 'wss')) set('origins', origins);
  for (const { name, source } of options)
    if (NOTES.has(name)) notes.push(`${source}: ${name} has no match: ${NOTES.get(name)}`);
}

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
  if (aliases.length > 0) settings.set('limits.topicAliasMax', Math.min(...aliases));
  const versions = linesOf('accept_protocol_versions');
  for (const [version, key] of VERSION_KEYS)
    if (versions.given.some(({ value }) => !value.split(/[,\s]+/).includes(version)))
      settings.set(key, false);
  if (!versions.isUniform) versions.given.forEach(report);
  const connections = linesOf('max_connections').given.filter(line => integerOf(line) > 0);
  const connectionsMax = connections.reduce((sum, line) => sum + integerOf(line), 0);
  if (connectionsMax > 0) settings.set('limits.connectionsMax', connectionsMax);
  if (listeners.length > 1) connections.forEach(report);
}

function isUniform(values: readonly unknown[]): boolean {
  return new Set(values).size <= 1;
}
