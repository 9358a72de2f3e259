import { Fifo } from '../../../common/base/fifo.js';
import type { ConnectionOutput } from './connection-output.js';

/** A socket is asked at most once for this much output, which makes the cost vanish beside that of the writes. */
const STEP_BYTES = 4096;

/** At the cluster time `atMs`, the kernel had taken `bytes` of a connection's output. */
interface Sample {
  readonly bytes: number;
  readonly atMs: number;
}

/** Only connections with output on its way have samples. */
const SAMPLES = new WeakMap<ConnectionOutput, Fifo<Sample>>();

/**
 * Dates the output that the kernel has taken and not delivered, which may be that of minutes. It must be called about once a
 * second, before the connection's traffic is metered.
 */
export function sampleOutput(connection: ConnectionOutput): void {
  const { sentBytes, meteredBytesOut } = connection;
  if (Math.floor(sentBytes / STEP_BYTES) === Math.floor(meteredBytesOut / STEP_BYTES)) return;
  if (undeliveredOutput(connection).bytes === 0) return void SAMPLES.delete(connection);
  const samples = SAMPLES.get(connection) ?? new Fifo<Sample>();
  const { writtenBytes: bytes } = connection;
  if (samples.at(samples.length - 1)?.bytes !== bytes)
    samples.push({ bytes, atMs: connection.turns.clusterMs() });
  SAMPLES.set(connection, samples);
}

/** Returns the bytes that the kernel has taken and not delivered, and the time since which the first has waited, if known. */
export function undeliveredOutput(connection: ConnectionOutput): {
  bytes: number;
  sinceMs: number | undefined;
} {
  const { writtenBytes, socket } = connection;
  const bytes = Math.min(writtenBytes, socket.undeliveredBytes?.() ?? 0);
  const samples = SAMPLES.get(connection);
  while (samples?.length && samples.at(0)!.bytes <= writtenBytes - bytes) samples.shift();
  return { bytes, sinceMs: samples?.at(0)?.atMs };
}

/** Is cheaper than `undeliveredOutput`, for a look at all connections. */
export function undeliveredSinceMs(connection: ConnectionOutput): number | undefined {
  return SAMPLES.has(connection) ? undeliveredOutput(connection).sinceMs : undefined;
}
