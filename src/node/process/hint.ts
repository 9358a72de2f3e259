import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import type { Config } from '../../config/config.js';
import type { ListenerKind } from '../../config/security.js';

/** Returns a hint for trying a listener: a command to paste, or a call of MQTT.js for WebSockets. */
export function listenerHint(config: Config, kind: ListenerKind, host: string, port: number): string {
  const certificate = kind === 'tls' || kind === 'wss' ? config.listeners[kind].certFile : undefined;
  const { name, authority } = trusted(certificate, reachable(host));
  const user =
    config.auth.passwordFile === undefined && config.auth.login.length === 0 ? '' : ' -u USER -P PASSWORD';
  if (kind === 'ws' || kind === 'wss') {
    const authority = name.includes(':') ? `[${name}]` : name;
    return `MQTT.js: mqtt.connect('${kind}://${authority}:${port}${config.listeners[kind].path}')`;
  }
  const secure = kind === 'tls' ? ` --cafile ${authority}` : '';
  return `mosquitto_sub -h ${name} -p ${port}${secure}${user} -t 'demo/#' -v`;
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
