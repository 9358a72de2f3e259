import { connect as openTcp, type Socket } from 'node:net';
import pg from 'pg';
import { hostOf } from '../../connector/io/remote-host.js';
import { loginRemedy, SetupError, type TargetOptions, tlsOptionsOf } from './target.js';

/** The length and the code of a CancelRequest. */
const CANCEL_REQUEST = [16, 80_877_102];
const CANCEL_MS_MAX = 5_000;
/** The library's error has no code. */
const NO_TLS = 'The server does not support SSL connections';

/** A connection to PostgreSQL that follows the parameters of its URL, and leaves no statement running. */
export class PostgresConnection {
  /** True once the server has accepted the login and the options. */
  isOpen = false;
  private readonly options: TargetOptions;
  private client: pg.Client | undefined;
  private backendKey: number[] = [];
  private isBusy = false;
  private isClosed = false;

  constructor(options: TargetOptions) {
    this.options = options;
  }

  async open(): Promise<void> {
    const { name, settings, url, tls } = this.options;
    const mode = url.searchParams.get('sslmode') ?? 'disable';
    const needsTls =
      (tls.ca ?? tls.cert ?? settings.serverName) !== undefined ||
      /^(require|verify)/.test(mode) ||
      url.searchParams.get('channel_binding') === 'require';
    try {
      await this.connect(needsTls || mode === 'prefer');
    } catch (error) {
      if ((error as Error).message !== NO_TLS || this.isClosed) throw error;
      if (needsTls)
        throw new SetupError(
          NO_TLS,
          `Switch TLS on at the server, or set sslmode=disable in bridges.${name}.url.`,
        );
      await this.connect(false);
    }
  }

  async query(text: string, values?: unknown[]): Promise<pg.QueryResult> {
    if (this.isClosed) throw new Error('the connection is closed');
    this.isBusy = true;
    try {
      return await this.client!.query(text, values);
    } finally {
      this.isBusy = false;
    }
  }

  /**
   * The server does not notice a closed socket while a statement waits for a lock, so that is cancelled. The socket stays
   * open until then, because a pooler finds the statement by its client.
   */
  close(): void {
    this.isClosed = true;
    const socket = this.client?.connection.stream as Socket | undefined;
    if (!this.isBusy || socket?.remoteAddress === undefined) return void socket?.destroy();
    const request = Buffer.from(Int32Array.of(...CANCEL_REQUEST, ...this.backendKey).buffer).swap32();
    openTcp({
      host: socket.remoteAddress,
      port: socket.remotePort!,
      signal: AbortSignal.timeout(CANCEL_MS_MAX),
    })
      .on('error', () => undefined)
      .on('close', () => socket.destroy())
      .resume()
      .write(request);
  }

  private async connect(isSecure: boolean): Promise<void> {
    const { name, settings, url } = this.options;
    const { password = decodeURIComponent(url.password) } = this.options;
    const host = hostOf(url);
    const binding = url.searchParams.get('channel_binding') ?? 'disable';
    let offersBinding = false;
    let isBound = false;
    const demandBinding = (isMet: boolean) => {
      if (binding === 'require' && !isMet)
        throw new SetupError(
          'the server does not use channel binding',
          `Let the server ask for scram-sha-256, or remove channel_binding from bridges.${name}.url.`,
        );
    };
    const client = new pg.Client({
      host,
      port: Number(url.port) || 5432,
      database: decodeURIComponent(url.pathname.slice(1)),
      user: settings.username ?? decodeURIComponent(url.username),
      // A function keeps the library from looking for a password in the environment and in ~/.pgpass.
      password: () => {
        demandBinding(offersBinding);
        if (password === '') throw new SetupError('the server asks for a password', loginRemedy(name));
        return password;
      },
      ssl: isSecure && tlsOptionsOf(this.options, host),
      enableChannelBinding: isSecure && binding !== 'disable',
      application_name: parameterOf(url, 'application_name') ?? `shoalmq ${name}`,
      options: optionsOf(url),
      connectionTimeoutMillis: 1_000 * Number(url.searchParams.get('connect_timeout')),
      keepAlive: true,
    });
    this.client = client;
    // The next query fails too, and reports it.
    client.on('error', () => undefined);
    client.connection
      .on(
        'authenticationSASL',
        ({ mechanisms }) => (offersBinding = mechanisms.includes('SCRAM-SHA-256-PLUS')),
      )
      .on('authenticationSASLFinal', () => (isBound = offersBinding))
      .on('backendKeyData', ({ processID, secretKey }) => (this.backendKey = [processID, secretKey]));
    await client.connect();
    demandBinding(isBound);
    this.isOpen = true;
  }
}

/** Decodes a parameter as psql does, for which a plus is not a space. */
function parameterOf({ search }: URL, name: string): string | undefined {
  return new URLSearchParams(search.replaceAll('+', '%2B')).get(name) ?? undefined;
}

/** Libraries that encode forms write `-c+name=value`. Those options have no other meaning, so their pluses are spaces. */
function optionsOf(url: URL): string | undefined {
  const options = parameterOf(url, 'options');
  const isForm = /(^|[+ ])-[a-zA-Z]\+|\+-[a-zA-Z-]/.test(options ?? '');
  return isForm ? url.searchParams.get('options')! : options;
}
