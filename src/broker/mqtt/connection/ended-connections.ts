import { ByteWriter } from '../../../common/base/bytes.js';
import {
  isBreak,
  OUTCOME,
  STANDING,
  writeConnection,
  writeRow,
} from '../../../common/clients/device-record.js';
import { shortened } from '../../../common/clients/words.js';
import type { DisconnectReason } from '../../../common/plugin/plugin.js';
import { REASON } from '../../codec/codec.js';
import { shownUserName } from './client-log.js';
import type { Connection } from './connection.js';

const BATCH_BYTES = 32 * 1024;
/** Further ends are not recorded while the main thread has not confirmed this much. */
const UNCONFIRMED_BYTES_MAX = 4 * 1024 * 1024;
/** A shorter connection does not show that its client id belongs to a device. */
export const BRIEF_MS = 2_000;
const REASON_LENGTH_MAX = 1_024;

/** The broker ends a connection with these reason codes through no fault of the device. */
const BROKERS_REASONS: ReadonlySet<number | undefined> = new Set([
  undefined,
  REASON.serverShuttingDown,
  REASON.serverBusy,
  REASON.useAnotherServer,
  REASON.serverMoved,
  REASON.administrativeAction,
  REASON.implementationSpecificError,
]);

export interface EndedBatch {
  /** Records with one connection each, as `readRecords` takes them. */
  readonly records: Uint8Array;
  /** True if some ends were left out. */
  readonly hasGap: boolean;
}

/** Passes the connections that end in one thread to the node's records of devices, once in a tick. */
export class EndedConnections {
  private readonly send: (batch: EndedBatch) => void;
  private readonly writer = new ByteWriter();
  private unconfirmedBytes = 0;
  hasGap = false;

  constructor(send: (batch: EndedBatch) => void) {
    this.send = send;
  }

  add(
    key: string,
    connection: Connection,
    user: string,
    hasAssignedId: boolean,
    isHealthCheck = false,
  ): void {
    if (this.unconfirmedBytes > UNCONFIRMED_BYTES_MAX) return void (this.hasGap = true);
    const { writer } = this;
    const { ending, socket, connectedAtMs, turns } = connection;
    if (writer.length === 0) turns.atNextTick(this.flush);
    const atMs = turns.clusterMs();
    const summary = connection.summaryAt(atMs);
    summary.outcome =
      hasAssignedId || connection.isInternal ? OUTCOME.UNLISTED : outcomeOf(ending, isHealthCheck);
    summary.breaks = isBreak(summary.outcome) ? 1 : 0;
    if (hasAssignedId) summary.standing = STANDING.RANDOM;
    else if (ending.by === 'client' || atMs - connectedAtMs < BRIEF_MS) summary.standing = STANDING.ONCE;
    const start = writer.u32(0).length;
    writeConnection(
      writeRow(writer, key, summary),
      {
        connectedAtMs,
        atMs,
        by: ending.by,
        reasonCode: ending.reasonCode,
        reason: ending.reason.slice(0, REASON_LENGTH_MAX),
        user: shortened(shownUserName(user)),
        address: socket.remoteAddress,
        port: socket.remotePort,
      },
      summary,
    );
    writer.bytes.writeUInt32LE(writer.length - start, start - 4);
    if (writer.length >= BATCH_BYTES) this.flush();
  }

  readonly flush = (): void => {
    const { writer, hasGap } = this;
    if (writer.length === 0 && !hasGap) return;
    const records = new Uint8Array(writer.view());
    writer.reset();
    this.unconfirmedBytes += records.length;
    this.hasGap = false;
    this.send({ records, hasGap });
  };

  confirm(bytes: number): void {
    this.unconfirmedBytes -= bytes;
  }
}

function outcomeOf({ by, reasonCode }: DisconnectReason, isHealthCheck: boolean): number {
  if (by === 'client' || isHealthCheck) return OUTCOME.DISCONNECTED;
  if (by === 'takeover') return OUTCOME.TAKEN_OVER;
  return by === 'server' && BROKERS_REASONS.has(reasonCode) ? OUTCOME.SENT_AWAY : OUTCOME.LOST;
}
