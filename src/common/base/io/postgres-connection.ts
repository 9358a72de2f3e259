import { connect as openTcp, Socket } from 'node:net';
import pg from 'pg';
import { sharedLookup } from './host-lookup.js';
import { hostOf, type RemoteTls, SetupError, tlsOptionsOf } from './remote-host.js';

export interface PostgresOptions extends RemoteTls {
  /** The server lists the connection under this name, unless the URL has an `application_name`. */
  readonly name: string;
  /** The place of the settings in the configuration, which remedies name. */
  readonly key: string;
  readonly url: URL;
  readonly settings: RemoteTls['settings'] & { readonly username?: string | undefined };
  readonly password: string | undefined;
  readonly loginRemedy: string;
  /** A larger result fails its query, and ends the connection. */
  readonly resultBytesMax?: number;
}

/** The length and the code of a CancelRequest. */
const CANCEL_REQUEST = [16, 80_877_102];
const CANCEL_MS_MAX = 5_000;
const END_MS_MAX = 1_000;
/** The library's error has no code. */
const NO_TLS = 'The server does not support SSL connections';
/** The SQLSTATE with which pg_hba.conf refuses a connection, among other things. */
const NOT_ADMITTED = '28000';
const FAILED_HANDSHAKE = /^(ERR_SSL_|EPROTO$)/;

/** A connection to PostgreSQL that follows the parameters of its URL, and leaves no statement running. */
export class PostgresConnection {
  /** True once the server has accepted the login and the options. */
  isOpen = false;
  private readonly options: PostgresOptions;
  private client: pg.Client | undefined;
  private backendKey: number[] = [];
  private resultBytes = 0;
  private wasAskedForPassword = false;
  private isBusy = false;
  private isClosed = false;

  constructor(options: PostgresOptions) {
    this.options = options;
  }

  /** Uses TLS if the server offers it, as psql does. The certificate is verified whenever the settings require TLS. */
  async open(): Promise<void> {
    const { key, settings, url, tls } = this.options;
    const mode = url.searchParams.get('sslmode') ?? 'prefer';
    const needsTls =
      (tls.ca ?? tls.cert ?? settings.serverName) !== undefined ||
      /^(require|verify)/.test(mode) ||
      url.searchParams.get('channel_binding') === 'require';
    if (!needsTls) return mode === 'disable' ? this.connect('plain') : this.connectPreferringTls();
    await this.connect('verified').catch((error: Error) => {
      if (error.message !== NO_TLS) throw error;
      throw new SetupError(NO_TLS, `Switch TLS on at the server, or set sslmode=disable in ${key}.url.`);
    });
  }

  /** A server that has asked for the password never gets it a second time without TLS. */
  private async connectPreferringTls(): Promise<void> {
    try {
      await this.connect('encrypted');
    } catch (error) {
      const { message, code = '' } = error as NodeJS.ErrnoException;
      const refusesTls = message === NO_TLS || code === NOT_ADMITTED || FAILED_HANDSHAKE.test(code);
      if (!refusesTls || this.wasAskedForPassword || this.isClosed) throw error;
      this.client!.connection.stream.destroy();
      await this.connect('plain').catch((second: NodeJS.ErrnoException) => {
        // A server that admits only TLS has given its real reason the first time.
        throw second.code === NOT_ADMITTED && message !== NO_TLS ? error : second;
      });
    }
  }

  query(text: string, values?: unknown[]): Promise<pg.QueryResult> {
    return this.run(client => client.query(text, values));
  }

  /** Returns the columns of a statement without running it. The server checks its names and the user's rights. */
  columnsOf(text: string, parameterCount: number): Promise<pg.FieldDef[]> {
    return this.run(client => describeStatement(client, text, parameterCount));
  }

  private async run<Result>(send: (client: pg.Client) => Promise<Result>): Promise<Result> {
    if (this.isClosed) throw new Error('the connection is closed');
    this.isBusy = true;
    this.resultBytes = 0;
    try {
      return await send(this.client!);
    } finally {
      this.isBusy = false;
    }
  }

  /** Logs out, so that the server logs no reset. It resolves when the server no longer counts the connection. */
  async end(): Promise<void> {
    const connection = this.client?.connection;
    if (!this.isOpen || this.isBusy || this.isClosed || connection!.stream.destroyed) return this.close();
    this.isClosed = true;
    const timer = setTimeout(() => this.close(), END_MS_MAX);
    connection!.end();
    await new Promise(resolve => connection!.stream.once('close', resolve));
    clearTimeout(timer);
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

  private async connect(security: 'plain' | 'encrypted' | 'verified'): Promise<void> {
    const isSecure = security !== 'plain';
    const { name, key, settings, url, loginRemedy, resultBytesMax } = this.options;
    const { password = decodeURIComponent(url.password) } = this.options;
    const host = hostOf(url);
    const binding = url.searchParams.get('channel_binding') ?? 'disable';
    let offersBinding = false;
    let isBound = false;
    const demandBinding = (isMet: boolean) => {
      if (binding === 'require' && !isMet)
        throw new SetupError(
          'the server does not use channel binding',
          `Let the server ask for scram-sha-256, or remove channel_binding from ${key}.url.`,
        );
    };
    const client = new pg.Client({
      host,
      port: Number(url.port) || 5432,
      database: decodeURIComponent(url.pathname.slice(1)),
      user: settings.username ?? decodeURIComponent(url.username),
      // A function keeps the library from looking for a password in the environment and in ~/.pgpass.
      password: () => {
        this.wasAskedForPassword = true;
        demandBinding(offersBinding);
        if (password === '') throw new SetupError('the server asks for a password', loginRemedy);
        return password;
      },
      ssl: isSecure && { ...tlsOptionsOf(this.options, host), rejectUnauthorized: security === 'verified' },
      enableChannelBinding: isSecure && binding !== 'disable',
      application_name: parameterOf(url, 'application_name') ?? `shoalmq ${name}`,
      options: optionsOf(url),
      connectionTimeoutMillis: 1_000 * Number(url.searchParams.get('connect_timeout')),
      keepAlive: true,
      stream: socketWithSharedLookup,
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
    if (resultBytesMax !== undefined) this.limitResults(client, resultBytesMax);
    this.isOpen = true;
  }

  /** The library collects all rows before it returns any, so the bytes are counted as they arrive. */
  private limitResults({ connection: { stream } }: pg.Client, bytesMax: number): void {
    stream.on('data', ({ length }: Buffer) => {
      this.resultBytes += length;
      if (this.resultBytes <= bytesMax) return;
      const remedy = 'Let the query return fewer rows or columns.';
      stream.destroy(new SetupError(`the result has more than ${bytesMax} bytes`, remedy));
    });
  }
}

/** Sends the messages of a query with NULL for each parameter, and leaves out Execute. */
function describeStatement(client: pg.Client, text: string, parameterCount: number): Promise<pg.FieldDef[]> {
  return new Promise((resolve, reject) => {
    let columns: pg.FieldDef[] = [];
    client.query({
      submit(connection: pg.Connection) {
        connection.parse({ name: '', text, types: [] }, true);
        connection.bind({ values: Array(parameterCount).fill(null) }, true);
        connection.describe({ type: 'P' }, true);
        connection.sync();
      },
      handleRowDescription: ({ fields }: Pick<pg.QueryResult, 'fields'>) => (columns = fields),
      handleError: reject,
      handleReadyForQuery: () => resolve(columns),
    });
  });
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

/** The library has no option for the lookup, and calls `connect` with a port and a host. */
function socketWithSharedLookup(): Socket {
  const socket = new Socket();
  const open = socket.connect.bind(socket);
  return Object.assign(socket, {
    connect: (port: number, host: string) => open({ port, host, lookup: sharedLookup }),
  });
}
