/** Decides whether `tls-handle.ts` works in this Node, by using it. */
import { connect } from 'node:tls';
import { probeHandle } from '../tcp/tcp-probe.js';
import { loadTlsBinding } from './tls-binding.js';
import type { TlsFiles } from './tls-files.js';
import { listenTlsHandle } from './tls-handle.js';

/** The probe sends many records, so that writes queue and input arrives during a pause. */
const PROBE_BYTES = 256 * 1024;

/** Returns true if a loopback listener on Node's handles, with this certificate, works. Never throws. */
export async function probeTlsHandle(tls: TlsFiles): Promise<boolean> {
  if (loadTlsBinding() === undefined) return false;
  return probeHandle(
    (options, accept) => listenTlsHandle({ ...options, tls, requestClientCertificate: 'off' }, accept),
    // The probe talks to itself and sends no secret, and the certificate need not name the loopback address.
    port => connect({ port, host: '127.0.0.1', rejectUnauthorized: false }),
    PROBE_BYTES,
  );
}
