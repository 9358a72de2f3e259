/** The certificates, ticket keys and rules for client certificates of one TLS or WSS listener. */
import { constants, createHash, createPrivateKey, randomBytes } from 'node:crypto';
import {
  createServer,
  type PeerCertificate as NodeCertificate,
  type SecureContextOptions,
  type Server,
} from 'node:tls';
import { type ClientCertificate, NAMES_CERTIFICATE } from '../../transport.js';
import { checkTlsFiles, type TlsFiles } from './tls-files.js';
import { cipherWarnings, protocolOptions, type TlsProtocol } from './tls-protocol.js';
import { PreSharedKeys } from './tls-psk.js';
import { Revocations } from './tls-revocations.js';
import { type NativeContext, TICKET_SECONDS, TicketKeys, type TicketSecrets } from './tls-tickets.js';

export interface Resumption {
  readonly secrets: TicketSecrets;
  /** Sessions resume only on listeners of this name. */
  readonly listener: string;
  /** True if strangers could learn the secrets. The keys then also depend on the listener's private key. */
  readonly areSecretsExposed: boolean;
}

export interface TlsOptions {
  readonly tls: TlsFiles;
  readonly protocol?: TlsProtocol | undefined;
  /** Tells clients of TLS 1.2 which of their pre-shared keys to use. */
  readonly pskHint?: string | undefined;
  /** The most bytes of MQTT in one record. Without it, the connection's traffic decides (`tls-slices.ts`). */
  readonly recordBytes?: number | undefined;
  /**
   * `off` requests no certificate. `optional` accepts a client without one, but refuses an invalid one. `required`
   * refuses both.
   */
  readonly requestClientCertificate: 'off' | 'optional' | 'required';
  /** Without it, sessions resume only on this listener in this thread. */
  readonly resumption?: Resumption | undefined;
  /** Is told of each setting or line that has no effect. */
  readonly onWarning?: ((text: string) => void) | undefined;
}

export class TlsContext {
  /** The server never listens. It holds OpenSSL's context, and makes the handshakes of `tls-gate.ts`. */
  readonly server: Server;
  readonly requestsCertificate: boolean;
  readonly requiresCertificate: boolean;
  readonly preSharedKeys: PreSharedKeys | undefined;
  readonly #revocations: Revocations | undefined;
  readonly #mode: string;
  readonly #protocol: SecureContextOptions;
  readonly #resumption: Resumption;
  readonly #onWarning: TlsOptions['onWarning'];
  /** Set only if this Node.js takes a single ticket key. */
  #singleKey: TicketKeys | undefined;

  private constructor({
    tls,
    protocol = {},
    pskHint,
    requestClientCertificate: mode,
    resumption,
    onWarning,
  }: TlsOptions) {
    this.#onWarning = onWarning;
    this.preSharedKeys = tls.pskFile === undefined ? undefined : new PreSharedKeys();
    this.#revocations = tls.revocationFile === undefined ? undefined : new Revocations();
    this.#protocol = protocolOptions(protocol, tls);
    this.#mode = mode;
    this.requestsCertificate = mode !== 'off';
    this.requiresCertificate = mode === 'required';
    this.#resumption = resumption ?? {
      secrets: { all: [randomBytes(32)] },
      listener: '',
      areSecretsExposed: false,
    };
    this.server = createServer({
      requestCert: this.requestsCertificate,
      // Node.js would also refuse a client with a pre-shared key. `identify` refuses the others in any case.
      rejectUnauthorized: this.requiresCertificate && this.preSharedKeys === undefined,
      // The gate has its own timer, which a reload can change.
      handshakeTimeout: 2 ** 31 - 1,
      ...(this.preSharedKeys && { pskCallback: this.preSharedKeys.find, pskIdentityHint: pskHint }),
    });
  }

  /** Throws SHOAL_TLS_CERTIFICATE. */
  static async open(options: TlsOptions): Promise<TlsContext> {
    const context = new TlsContext(options);
    const { tls, protocol = {}, onWarning } = options;
    await context.renew(tls);
    if (onWarning !== undefined) for (const text of await cipherWarnings(protocol, tls)) onWarning(text);
    return context;
  }

  /** OpenSSL's present context, or undefined if this Node.js keeps it elsewhere. */
  get native(): NativeContext | undefined {
    return (this.server as { _sharedCreds?: { context?: NativeContext } })._sharedCreds?.context;
  }

  /** Implements `Listener.renewTls`. */
  async renew(files: TlsFiles): Promise<void> {
    const identity = await checkTlsFiles(files);
    const { preSharedKeys } = this;
    await preSharedKeys?.read(files.pskFile!, this.#onWarning);
    this.server.setSecureContext({
      ...identity,
      ...this.#protocol,
      // A renegotiation costs as much as a handshake, is not paced, and could change the client's certificate.
      secureOptions: constants.SSL_OP_NO_RENEGOTIATION | (preSharedKeys ? constants.SSL_OP_NO_TICKET : 0),
      // The default depends on the command line, which differs between nodes.
      sessionIdContext: 'shoalmq',
      sessionTimeout: TICKET_SECONDS,
    });
    this.#revocations?.replace(String(identity.crl ?? ''), Date.now());
    if (preSharedKeys !== undefined) return;
    const keys = new TicketKeys(this.#resumption.secrets, this.#scopeOf(identity), this.requestsCertificate);
    this.#singleKey = keys.install(this.native) ? undefined : keys;
  }

  /** Implements `Listener.isRevoked`. */
  isRevoked(certificate: ClientCertificate): boolean {
    return (
      this.#revocations?.has(certificate) === true || this.preSharedKeys?.isRevoked(certificate) === true
    );
  }

  /** Must be called before each handshake. */
  prepare(): void {
    if (this.#singleKey !== undefined) this.server.setTicketKeys(this.#singleKey.sealingKey());
  }

  /** Returns a digest of everything that a session must not outlive. The server's certificate is not part of it. */
  #scopeOf({ ca, crl, key, passphrase }: SecureContextOptions): Buffer {
    const { listener, areSecretsExposed } = this.#resumption;
    const scope = createHash('sha256').update(JSON.stringify([listener, this.#mode, ca?.toString(), crl]));
    if (!areSecretsExposed) return scope.digest();
    const privateKey = createPrivateKey({
      key: key as Buffer,
      ...(passphrase === undefined ? {} : { passphrase }),
    });
    return scope.update(privateKey.export({ type: 'pkcs8', format: 'der' })).digest();
  }

  /**
   * Returns a client's certificate, undefined if it may do without one, or the reason why the client is refused.
   * `verifyError` is OpenSSL's verdict, which for a resumed session dates from the first handshake.
   */
  identify(
    peer: { getPeerCertificate(withChain: boolean): Partial<NodeCertificate> | null | undefined },
    verifyError: string | undefined,
  ): ClientCertificate | undefined | string {
    const certificate = peer.getPeerCertificate(this.#revocations !== undefined);
    // Node gives null for a closed socket, and an empty object if the client sent no certificate.
    if (certificate?.fingerprint256 === undefined)
      return this.requiresCertificate ? 'the client has no certificate' : undefined;
    const { fingerprint256, serialNumber = '', subject, valid_to: validTo = '' } = certificate;
    const error = verifyError ?? (Date.parse(validTo) < Date.now() ? 'CERT_HAS_EXPIRED' : undefined);
    const name: string | string[] | undefined = subject?.CN;
    const client = { commonName: (Array.isArray(name) ? name[0] : name) ?? '', fingerprint256, serialNumber };
    if (error === REVOKED) return revocationOf(client);
    if (error !== undefined) return certificateRefusal(error);
    this.#revocations?.follow(client, certificate);
    // OpenSSL has judged a handshake by the lists with which it began.
    return this.isRevoked(client) ? revocationOf(client) : client;
  }
}

const REVOKED = 'CERT_REVOKED';

function revocationOf({ commonName, serialNumber }: ClientCertificate): string {
  return `${certificateRefusal(REVOKED)}${NAMES_CERTIFICATE}${commonName} (serial number ${serialNumber})`;
}

/** Names the fault of a certificate by its code, or by OpenSSL's message if Node.js has no code for it. */
export function verdictOf(error: NodeJS.ErrnoException | null | undefined): string | undefined {
  return error?.code === 'UNSPECIFIED' ? error.message : error?.code;
}

/** Returns the reason for the log, given OpenSSL's verdict on the fault of a client's certificate. */
export function certificateRefusal(code: string): string {
  return `the client's certificate is not accepted (${code})`;
}
