import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import type { Config } from '../../../broker/config/config.js';
import { authOf, isTls, urlPathOf } from '../../../broker/config/listeners.js';

/** Returns a hint for trying a listener: a command to paste, or a call of MQTT.js for WebSockets. */
export function listenerHint(config: Config, listener: string, host: string, port: number): string {
  const settings = { ...config.listeners[listener]!, name: listener };
  const { name, authority } = trusted(isTls(settings) ? settings.certFile : undefined, reachable(host));
  const { passwordFile, login } = authOf(config, settings);
  const isOpen = (passwordFile === undefined && login.length === 0) || settings.auth.anonymous === true;
  const rest = isOpen ? "-t 'demo/#'" : "-u USER -P PASSWORD -t 'devices/USER/#'";
  if (settings.kind === 'ws' || settings.kind === 'wss') {
    const authority = name.includes(':') ? `[${name}]` : name;
    return `MQTT.js: mqtt.connect('${settings.kind}://${authority}:${port}${urlPathOf(settings.path)}')`;
  }
  const address = settings.kind === 'unix' ? `--unix ${host}` : `-h ${name} -p ${port}`;
  const secure = settings.kind === 'tls' ? ` --cafile ${authority}` : '';
  return `mosquitto_sub ${address}${secure} ${rest} -v`;
}

/** Returns a host name that the listener's certificate covers, and the CA file with which a client verifies it. */
function trusted(certFile: string | undefined, name: string): { name: string; authority: string } {
  const text = certFile === undefined ? '' : readFileSync(certFile, 'latin1');
  const chain = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  const [own, ...issuers] = chain.map(pem => new X509Certificate(pem));
  if (own === undefined) return { name, authority: 'AUTHORITY' };
  const isNamed = (isIP(name) === 0 ? own.checkHost(name) : own.checkIP(name)) !== undefined;
  const [, other] = /(?:DNS|IP Address):([^,*]+)/.exec(own.subjectAltName ?? '') ?? [];
  const hasRoot = [own, ...issuers].some(one => one.checkIssued(one));
  return { name: isNamed ? name : (other ?? name), authority: hasRoot ? certFile! : 'AUTHORITY' };
}

/** Returns `name`, or another one if the certificate does not cover it. */
export function certifiedName(certFile: string | undefined, name: string): string {
  return trusted(certFile, name).name;
}

/** Returns a host name that reaches the bound address from this machine. */
export function reachable(host: string): string {
  return host === '0.0.0.0' || host === '::' ? 'localhost' : host;
}
