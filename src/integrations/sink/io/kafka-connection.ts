/** Chooses how the Kafka library connects and logs in, and works around its faults. */
import {
  type ConnectionOptions,
  connectionsConnectsChannel,
  type SASLCustomAuthenticator,
  saslPlain,
  saslScramSha,
} from '@platformatic/kafka';
import { tlsOptionsOf } from '../../../common/base/io/remote-host.js';
import type { TargetOptions } from './target.js';

/** Within one `timeoutMs`, a batch may try a dead server, ask another for the leaders, and then connect to those. */
const CONNECTS_PER_BATCH = 3;
const CONNECT_TIMEOUT_MS_MIN = 5000;
/** The library renews a login with `setTimeout`, which fires at once for a longer time than this. */
const LOGIN_LIFETIME_MS_MAX = 2n ** 31n - 1n;

/**
 * The library has one object of TLS options for all servers, and sends either every host as the server name or none. So
 * this object is filled for each server when the library announces the connection, directly before it reads the options.
 */
class TlsPerServer {
  readonly tls = {};
  private readonly options: TargetOptions;

  constructor(options: TargetOptions) {
    this.options = options;
  }

  prepareFor(host: string): void {
    Object.assign(this.tls, { servername: undefined }, tlsOptionsOf(this.options, host));
  }
}

connectionsConnectsChannel.start.subscribe(event => {
  const { connection, host } = event as { connection: { context: unknown }; host: string };
  if (connection.context instanceof TlsPerServer) connection.context.prepareFor(host);
});

const authenticate: SASLCustomAuthenticator = (mechanism, connection, api, user, password, _token, done) => {
  const onResponse: typeof done = (error, response) => {
    if (response && response.sessionLifetimeMs > LOGIN_LIFETIME_MS_MAX)
      response.sessionLifetimeMs = LOGIN_LIFETIME_MS_MAX;
    done(error, response);
  };
  if (mechanism === 'PLAIN') return saslPlain.authenticate(api, connection, user!, password!, onResponse);
  const hash = mechanism === 'SCRAM-SHA-256' ? 'SHA-256' : 'SHA-512';
  saslScramSha.authenticate(api, connection, hash, user!, password!, saslScramSha.defaultCrypto, onResponse);
};

export function connectionOptionsOf(options: TargetOptions): ConnectionOptions {
  const { settings, url, password = '' } = options;
  const { username, saslMechanism: mechanism, timeoutMs } = settings;
  const context = new TlsPerServer(options);
  return {
    ...(url.protocol === 'kafkas:' && { context, tls: context.tls }),
    ...(username !== undefined && { sasl: { mechanism, username, password, authenticate } }),
    connectTimeout: Math.max(CONNECT_TIMEOUT_MS_MIN, Math.ceil(timeoutMs / CONNECTS_PER_BATCH)),
    requestTimeout: timeoutMs,
  };
}
