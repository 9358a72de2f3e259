import { resolve } from 'node:path';
import { z } from 'zod';
import { unknownKeyText } from './keys.js';
import { namedListener } from './listener-schema.js';
import {
  authOf,
  isAuthenticated,
  isTls,
  type ListenerSettings,
  listenersOf,
  proxiesOf,
  STANDARD_LISTENERS,
  type TlsListenerSettings,
  takesCertificates,
} from './listeners.js';
import type { Config } from './schema.js';

/** Linux and macOS cut a longer path short without an error. */
const SOCKET_PATH_BYTES_MAX = 103;

/** Checks that each listener has a kind, the keys that this kind needs, and no key of another kind. */
export function checkListenerKeys(
  given: ReadonlyMap<string, { readonly value: unknown; readonly source: string }>,
  errors: string[],
): void {
  const seen = new Set<string>();
  for (const [key, { value, source }] of given) {
    const [section, name = '', field = ''] = key.split('.');
    if (section !== 'listeners') continue;
    const standard = STANDARD_LISTENERS.find(kind => kind === name);
    const kind = standard ?? given.get(`listeners.${name}.kind`)?.value;
    const shape = namedListener.options.find(({ shape }) => shape.kind.value === kind)?.shape;
    const needed = `listeners.${name}.${kind === 'unix' ? 'socketFile' : 'port'}`;
    if (shape !== undefined && !(field in shape))
      errors.push(`${key} (from ${source}) is not a key of a ${kind} listener`);
    else if (field === 'kind' && value !== kind)
      errors.push(
        `${key} is "${value}" (from ${source}), allowed is ${kind}: give this listener another name`,
      );
    else if (field === 'kind' && standard === undefined && !given.has(needed))
      errors.push(`${needed} is missing, ${key} (from ${source}) needs it`);
    else if (shape === undefined && !seen.has(name))
      errors.push(`${unknownKeyText(key, source)} (a further listener needs listeners.${name}.kind)`);
    seen.add(name);
  }
}

/** Checks the rules that involve several keys of the listeners. */
export function checkListeners(config: Config, sourceOf: (key: string) => string, errors: string[]): void {
  const listeners = listenersOf(config);
  const owners = new Map<string, string>();
  for (const listener of listeners) {
    const key = `listeners.${listener.name}`;
    const isStandard = STANDARD_LISTENERS.some(name => name === listener.name);
    if (isTls(listener)) {
      checkTls(listener, sourceOf, errors);
      checkTlsVersions(listener, sourceOf, errors);
    }
    checkProxies(listener, sourceOf, errors);
    checkCertificateLogin(config, listener, errors);
    if (listener.kind === 'unix' && Buffer.byteLength(listener.socketFile) > SOCKET_PATH_BYTES_MAX)
      errors.push(
        `${key}.socketFile (from ${sourceOf(`${key}.socketFile`)}) is too long, allowed are ${SOCKET_PATH_BYTES_MAX} bytes`,
      );
    const address =
      listener.kind === 'unix' ? resolve(listener.socketFile) : `${listener.host}:${listener.port}`;
    if (owners.has(address) && !isStandard && !address.endsWith(':0'))
      errors.push(`${key} and ${owners.get(address)} both listen on ${address}`);
    owners.set(address, key);
    if (listener.auth.anonymous === false && admitsNobody(config, listener))
      errors.push(
        `${key}.auth.anonymous is false (from ${sourceOf(`${key}.auth.anonymous`)}) while the listener has no source of logins, so nobody could connect`,
      );
  }
  if (
    config.auth.anonymous === false &&
    listeners.length > 0 &&
    listeners.every(one => admitsNobody(config, one))
  )
    errors.push(
      `auth.anonymous is false (from ${sourceOf('auth.anonymous')}) while neither auth.passwordFile nor auth.plugin is set, so nobody could connect`,
    );
}

function checkProxies(listener: ListenerSettings, sourceOf: (key: string) => string, errors: string[]): void {
  if ('trustedProxies' in listener)
    checkRanges(`listeners.${listener.name}.trustedProxies`, listener.trustedProxies, sourceOf, errors);
  const proxies = proxiesOf(listener);
  if (proxies.length === 0) return;
  const key = `listeners.${listener.name}.proxyCertificatesFrom`;
  if (!listener.proxyProtocol)
    errors.push(`${key} (from ${sourceOf(key)}) needs listeners.${listener.name}.proxyProtocol`);
  checkRanges(key, proxies, sourceOf, errors);
}

function checkRanges(
  key: string,
  proxies: readonly string[],
  sourceOf: (key: string) => string,
  errors: string[],
): void {
  const range = z.union([z.ipv4(), z.ipv6(), z.cidrv4(), z.cidrv6()]);
  for (const proxy of proxies.filter(text => !range.safeParse(text).success))
    errors.push(
      `${key} has "${proxy}" (from ${sourceOf(key)}), allowed are IP addresses and ranges such as 10.0.0.0/24`,
    );
}

/** Either guess could be wrong: one admits a client without its password, and the other locks a fleet out. */
function checkCertificateLogin(config: Config, listener: ListenerSettings, errors: string[]): void {
  const { passwordFile, login, certificateLogin, loginSection } = authOf(config, listener);
  if (passwordFile === undefined || !takesCertificates(listener)) return;
  if (certificateLogin !== undefined || login.some(({ kind }) => kind === 'certificate')) return;
  const key = `listeners.${listener.name}`;
  errors.push(
    `${key} takes client certificates or pre-shared keys, and also has ${loginSection}.passwordFile: set ${key}.auth.certificateLogin to "never" if every client needs a password too, or to "fallback" if a client that sends no user name may log in by its certificate or key alone`,
  );
}

function admitsNobody(config: Config, listener: ListenerSettings): boolean {
  const auth = authOf(config, listener);
  const hasCertificates = takesCertificates(listener) && auth.certificateLogin !== 'never';
  return auth.anonymous === false && !isAuthenticated(auth) && !hasCertificates;
}

function checkTls(listener: TlsListenerSettings, sourceOf: (key: string) => string, errors: string[]): void {
  const key = `listeners.${listener.name}`;
  const cause = `${key}.${listener.name === listener.kind ? 'enabled' : 'kind'}`;
  const { pskFile, certFile, keyFile, clientCertificate } = listener;
  const hasOnlyKeys =
    pskFile !== undefined && (certFile ?? keyFile) === undefined && clientCertificate === 'off';
  if (listener.pskHint !== undefined && pskFile === undefined)
    errors.push(`${key}.pskHint (from ${sourceOf(`${key}.pskHint`)}) has no effect without ${key}.pskFile`);
  for (const name of ['certFile', 'keyFile'] as const)
    if (listener[name] === undefined && !hasOnlyKeys)
      errors.push(`${key}.${name} is missing, ${cause} (from ${sourceOf(cause)}) needs it`);
  if (listener.clientCertificate === 'off' && listener.crlFile !== undefined)
    errors.push(
      `${key}.crlFile (from ${sourceOf(`${key}.crlFile`)}) has no effect while ${key}.clientCertificate is "off"`,
    );
  if (listener.clientCertificate !== 'off' && listener.caFile === undefined)
    errors.push(
      `${key}.caFile is missing, ${key}.clientCertificate is "${listener.clientCertificate}" (from ${sourceOf(`${key}.clientCertificate`)})`,
    );
}

/** The names of the versions sort as the versions do. */
function checkTlsVersions(
  { name, tlsVersionMin = 'TLSv1.2', tlsVersionMax = 'TLSv1.3', ciphers = '' }: TlsListenerSettings,
  sourceOf: (key: string) => string,
  errors: string[],
): void {
  const [min, max] = [`listeners.${name}.tlsVersionMin`, `listeners.${name}.tlsVersionMax`];
  if (tlsVersionMax < tlsVersionMin)
    errors.push(
      `${max} is ${tlsVersionMax} (from ${sourceOf(max)}), which is below ${min} (${tlsVersionMin})`,
    );
  if (tlsVersionMin < 'TLSv1.2' && !ciphers.includes('@SECLEVEL=0'))
    errors.push(
      `${min} is ${tlsVersionMin} (from ${sourceOf(min)}), which OpenSSL allows only if listeners.${name}.ciphers has @SECLEVEL=0, as in DEFAULT:@SECLEVEL=0`,
    );
}
