import { describe, expect, it } from 'vitest';
import { type Config, defaultConfig, loadConfig } from '../../../../src/broker/config/config.js';
import {
  assertSecure,
  isLoopback,
  resolveHosts,
  servesPagesOf,
} from '../../../../src/broker/config/security.js';

function configWith(change: (config: Config) => void): Config {
  const config = defaultConfig();
  change(config);
  resolveHosts(config, () => false);
  return config;
}

const insecure = expect.objectContaining({ code: 'SHOAL_INSECURE_LISTENER' });

describe('assertSecure', () => {
  it('binds to this machine alone without authentication', () => {
    const config = configWith(() => {});
    expect(Object.values(config.listeners).map(({ host }) => host)).toEqual(Array(4).fill('127.0.0.1'));
    expect(() => assertSecure(config)).not.toThrow();
  });

  it.each(['0.0.0.0', '::', '192.168.1.4', 'broker.example', '127.0.0.1.example'])(
    'refuses %s without any',
    host => {
      const config = configWith(({ listeners }) => {
        listeners.ws.host = host;
      });
      expect(() => assertSecure(config)).toThrow(insecure);
      expect(() => assertSecure(config)).toThrow(`listeners.ws would serve other machines on ${host}:8080`);
      config.listeners.ws.enabled = false;
      expect(() => assertSecure(config)).not.toThrow();
    },
  );

  it('opens when it is said outright, with a password file, a plugin or required certificates', () => {
    const open = configWith(({ listeners, auth }) => {
      listeners.tcp.host = '0.0.0.0';
      auth.anonymous = true;
    });
    expect(() => assertSecure(open)).not.toThrow();
    for (const name of ['passwordFile', 'plugin'] as const) {
      const config = configWith(({ auth }) => {
        auth[name] = 'x';
      });
      expect(config.listeners.tcp.host).toBe('0.0.0.0');
      expect(() => assertSecure(config)).not.toThrow();
    }
    const certificates = configWith(({ listeners }) => {
      Object.assign(listeners.tls, { enabled: true, host: '0.0.0.0', clientCertificate: 'required' });
    });
    expect(() => assertSecure(certificates)).not.toThrow();
    certificates.listeners.tls.clientCertificate = 'optional';
    expect(() => assertSecure(certificates)).toThrow(insecure);
  });
});

/** Loads assignments that are separated by blanks. `~` stands for `listeners.`. */
const load = (text: string) => loadConfig({ set: text.replaceAll('~', 'listeners.').split(' '), env: {} });
const TLS = '~tls.enabled=true ~tls.certFile=c ~tls.keyFile=k';
const MUTUAL_TLS = `${TLS} ~tls.caFile=a ~tls.clientCertificate=required`;

describe('a plain listener beside a TLS listener', () => {
  it.each([
    [TLS, ['127.0.0.1', '127.0.0.1']],
    ['~own.kind=wss ~own.port=1 ~own.certFile=c ~own.keyFile=k', ['127.0.0.1', '127.0.0.1']],
    [`${TLS} ~tcp.enabled=true`, ['0.0.0.0', '127.0.0.1']],
    [`${TLS} ~ws.port=80`, ['127.0.0.1', '0.0.0.0']],
    ['~tls.certFile=c', ['0.0.0.0', '0.0.0.0']],
  ])('serves other machines only if it is named, with %s', (set, hosts) => {
    const { tcp, ws, tls } = load(`auth.passwordFile=p ${set}`).listeners;
    expect([tcp.host, ws.host, tls.host]).toEqual([...hosts, '0.0.0.0']);
  });
});

describe('a listener with both certificates and a password file', () => {
  it.each([
    `${MUTUAL_TLS} auth.passwordFile=p`,
    `${MUTUAL_TLS} ~tls.clientCertificate=optional ~tls.auth.passwordFile=p`,
    `${MUTUAL_TLS} auth.passwordFile=p auth.login=[{"kind":"users"}]`,
    '~tls.enabled=true ~tls.pskFile=k auth.passwordFile=p',
    '~tcp.proxyProtocol=true ~tcp.proxyCertificatesFrom=10.0.0.1 auth.passwordFile=p',
  ])('is refused, with both choices, for %s', set => {
    expect(() => load(set)).toThrow(/\.auth\.certificateLogin to "never" if .*, or to "fallback" if/);
  });

  it.each([
    'auth.certificateLogin=fallback',
    '~tls.auth.certificateLogin=never',
    'auth.login=[{"kind":"certificate"}]',
    '~tls.auth.login=[{"kind":"users"}]',
    '~tls.enabled=false',
  ])('starts with %s', set => {
    expect(() => load(`${MUTUAL_TLS} auth.passwordFile=p ${set}`)).not.toThrow();
  });
});

describe('servesPagesOf', () => {
  const local = { host: '127.0.0.1', admitsAnybody: true };
  const pages = ['localhost', 'app.localhost', '[::1]', 'dashboard.example', 'localhost.example', ''];
  const served = (listener: typeof local) =>
    pages.filter(page => servesPagesOf(page, listener, ['Dashboard.example']));

  it('keeps other sites from a listener that only its address protects', () => {
    expect(served(local)).toEqual(pages.slice(0, 4));
  });

  it('restricts no other listener', () => {
    expect(served({ ...local, admitsAnybody: false })).toEqual(pages);
    expect(served({ ...local, host: '0.0.0.0' })).toEqual(pages);
  });
});

describe('isLoopback', () => {
  it.each(['127.0.0.1', '127.9.8.7', '::1', '[::1]', 'localhost', 'LOCALHOST', '::ffff:127.0.0.1'])(
    '%s',
    host => {
      expect(isLoopback(host)).toBe(true);
    },
  );
  it.each(['0.0.0.0', '::', '10.0.0.1', '128.0.0.1', '127.0.0.1.evil.example', 'localhost.example', ''])(
    'not %s',
    host => {
      expect(isLoopback(host)).toBe(false);
    },
  );
});
