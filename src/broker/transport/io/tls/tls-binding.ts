/**
 * Node's own TLS handle (`tls_wrap`), as far as `tls-stream.ts` uses it. It is as internal as the bindings of
 * `tcp-binding.ts`, so `probeTlsHandle` tries it before it is chosen. These facts are relied upon:
 * - `writeBuffer` encrypts at once and tries the kernel, but completes only after this turn's I/O. A second write before
 *   that aborts the process. A failed write may complete within the call.
 * - `readStop` stops only the TCP handle. The records that were read already are still delivered.
 * - `onhandshakedone` is called from inside OpenSSL, which must not be entered again from there.
 * - Nothing but JavaScript keeps the handle alive, and `destroySSL` frees its memory at once.
 */
import type { PeerCertificate } from 'node:tls';
import { internalBinding, type TcpHandle, type WriteRequest } from '../tcp/tcp-binding.js';
import type { NativeContext } from './tls-tickets.js';

export interface TlsHandle {
  /** The `TlsStream` that owns this handle. Node does not use this property. */
  owner: unknown;
  onread: (this: TlsHandle) => void;
  onhandshakedone: (this: TlsHandle) => void;
  onerror: (this: TlsHandle, error: Error & { reason?: string }) => void;
  /** The encrypted bytes whose write has not completed. */
  readonly writeQueueSize: number;
  setVerifyMode(requestsCertificate: boolean, requiresCertificate: boolean): void;
  /** A larger value than before has no effect. */
  setMaxSendFragment(bytes: number): number;
  useUserBuffer(buffer: Buffer): void;
  /** Takes encrypted input that was read before the handle existed. */
  receive(bytes: Buffer): void;
  writeBuffer(request: WriteRequest, bytes: Buffer): number;
  shutdown(request: WriteRequest): number;
  getPeerCertificate(isDetailed: boolean): Partial<PeerCertificate> | undefined;
  verifyError(): NodeJS.ErrnoException | null;
  destroySSL(): void;
}

export interface TlsBinding {
  wrap(tcp: TcpHandle, context: NativeContext, isServer: boolean, hasActiveWrite: boolean): TlsHandle;
}

/** Node aborts the process if `wrap` gets other arguments than it expects, so no probe can try a later version. */
const NODE_MAJOR_MAX = 26;
const METHODS = [
  'setVerifyMode',
  'setMaxSendFragment',
  'useUserBuffer',
  'receive',
  'getPeerCertificate',
  'verifyError',
  'destroySSL',
];

/** Returns the binding, or undefined where this Node does not offer it in the known shape. */
export function loadTlsBinding(): TlsBinding | undefined {
  if (Number.parseInt(process.versions.node, 10) > NODE_MAJOR_MAX) return undefined;
  const binding = internalBinding('tls_wrap') as
    | (TlsBinding & { TLSWrap?: { prototype: Record<string, unknown> } })
    | undefined;
  const isKnown = METHODS.every(name => typeof binding?.TLSWrap?.prototype[name] === 'function');
  return isKnown && typeof binding?.wrap === 'function' ? binding : undefined;
}
