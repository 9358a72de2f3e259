import { Admission, admissionMemory } from '../../../../../../src/broker/mqtt/connection/admission.js';
import { NEVER_MS, type TransportSettings } from '../../../../../unit/broker/transport/transport.contract.js';

/** Returns the slots of one listener: `connectionsMax` for admitted clients, and one for a client that is being refused. */
export function slotsFor(connectionsMax: number): Admission {
  const limits = { connectionsMax, connectRatePerSecondMax: 1_000_000 };
  return new Admission(admissionMemory(1), 0, limits, process.hrtime.bigint, 1);
}

/** Returns the options with which these tests open a listener. */
export function tcpOptions({ connectionsMax = 1000, ...settings }: Partial<TransportSettings> = {}) {
  return {
    host: '127.0.0.1',
    port: 0,
    fd: undefined,
    backlog: 511,
    slots: slotsFor(connectionsMax),
    endTimeoutMs: NEVER_MS,
    handshakeTimeoutMs: () => NEVER_MS,
    proxyProtocol: false,
    ...settings,
  };
}

export function wsOptions(settings: Partial<TransportSettings> = {}) {
  return {
    ...tcpOptions(settings),
    path: '/mqtt',
    messageBytesMax: 1024 * 1024,
    heldBytesMax: 512 * 1024,
    heldTotalBytesMax: 1024 * 1024,
    origins: [],
    exclusive: true,
    tls: undefined,
    requestClientCertificate: 'off' as const,
  };
}
