import { type ChannelCredentials, experimental } from '@grpc/grpc-js';
import { type StreamTls, streamSecurity } from '../../underlay/io/stream-tls.js';

type CaListener = experimental.CaCertificateUpdateListener;
type IdentityListener = experimental.IdentityCertificateUpdateListener;

/**
 * The client's TLS credentials. After a renewal, open connections continue and new ones use the new certificate. With
 * an authority, both sides must present a certificate that it signed (mutual TLS), and names are not checked, as for
 * the underlay's streams. Without one, calls are protected only against passive eavesdroppers.
 */
export class GrpcTls implements experimental.CertificateProvider {
  private tls: StreamTls;
  private readonly caListeners = new Set<CaListener>();
  private readonly identityListeners = new Set<IdentityListener>();

  /** Throws SHOAL_TLS_CERTIFICATE. */
  constructor(tls: StreamTls) {
    streamSecurity(tls);
    this.tls = tls;
  }

  /**
   * Uses new files; whether TLS is mutual cannot change. On bad ones it throws SHOAL_TLS_CERTIFICATE and keeps the old.
   */
  renew(tls: StreamTls): void {
    streamSecurity(tls);
    this.tls = tls;
    for (const listener of this.caListeners) listener(this.authority());
    for (const listener of this.identityListeners) listener(this.identity());
  }

  credentials(): ChannelCredentials {
    return experimental.createCertificateProviderChannelCredentials(this, this, {
      checkServerIdentity: anyName,
      rejectUnauthorized: this.tls.ca !== undefined,
    });
  }

  addCaCertificateListener(listener: CaListener): void {
    this.caListeners.add(listener);
    process.nextTick(() => this.caListeners.has(listener) && listener(this.authority()));
  }

  removeCaCertificateListener(listener: CaListener): void {
    this.caListeners.delete(listener);
  }

  addIdentityCertificateListener(listener: IdentityListener): void {
    this.identityListeners.add(listener);
    process.nextTick(() => this.identityListeners.has(listener) && listener(this.identity()));
  }

  removeIdentityCertificateListener(listener: IdentityListener): void {
    this.identityListeners.delete(listener);
  }

  private authority(): experimental.CaCertificateUpdate {
    const { ca, cert } = this.tls;
    return { caCertificate: Buffer.from(ca ?? cert) };
  }

  private identity(): experimental.IdentityCertificateUpdate {
    const { cert, key } = this.tls;
    return { certificate: Buffer.from(cert), privateKey: Buffer.from(key) };
  }
}

function anyName(): undefined {
  return undefined;
}
