/** The open connections in the file of a node. After a crash, they are all that is known of the devices that never return. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ByteWriter } from '../../../common/base/bytes.js';
import {
  isUnlisted,
  keyOf,
  OUTCOME,
  readConnections,
  readRow,
  readSummary,
  writeConnection,
  writeRow,
} from '../../../common/clients/device-record.js';
import { rowsOf } from './rows.js';
import type { DeviceTable } from './table.js';

const CRASH = {
  by: 'server',
  reason: 'the node crashed, and had last saved the open connection at this time',
} as const;

/** Returns a number that changes when a device connects, leaves or publishes. It is 0 without any device. */
export async function digestOf(slices: readonly Buffer[]): Promise<number> {
  let digest = 0;
  for (const slice of slices) {
    for (const row of rowsOf(slice)) {
      const summary = readRow(row);
      if (!isUnlisted(summary))
        digest = (digest + summary.timeline!.connectedAtMs + summary.publishedAtMs) % 2 ** 48;
    }
    await nextTurn();
  }
  return digest;
}

/** Records saved connections as ended by a crash, at the last time at which they are known to have been open. */
export function restoreOpen(table: DeviceTable, slice: Buffer): void {
  const writer = new ByteWriter();
  for (const row of rowsOf(slice)) {
    const [key, summary] = [keyOf(row), readRow(row)];
    const known = table.get(key);
    const hasEnded = known !== undefined && readSummary(known).atMs >= summary.atMs;
    if (hasEnded || isUnlisted(summary)) continue;
    summary.outcome = OUTCOME.SENT_AWAY;
    writeConnection(
      writeRow(writer.reset(), key, summary),
      { ...readConnections(row)[0]!, ...CRASH },
      summary,
    );
    table.add(writer.view().toString('latin1'));
  }
}
