import { shownUserName } from '../../../broker/mqtt/connection/client-log.js';
import { EndedConnections } from '../../../broker/mqtt/connection/ended-connections.js';
import type { Session } from '../../../broker/mqtt/session/session.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import {
  clientOfKey,
  deviceKey,
  OPEN,
  STANDING,
  type Summary,
  writeConnection,
  writeRow,
} from '../../../common/clients/device-record.js';
import { shortened } from '../../../common/clients/words.js';
import type { ThreadFeature } from '../../control/worker.js';
import { type RowScan, type RowSlice, sliceOfRows } from './rows.js';
import {
  CONFIRM_ENDED,
  ENDED,
  FLUSH_ENDED,
  FORGET_LOGINS,
  LOOK_UP_CONNECTED,
  SCAN_CONNECTED,
  type Sighting,
  THREAD_STARTED,
} from './thread-messages.js';

export const devicesInThread: ThreadFeature = ({ main, shard, config }) => {
  const { disconnects, connections } = shard.server;
  const ended = new EndedConnections(batch => main.report(ENDED, batch));
  if (config.devices.keepDays > 0) disconnects.ended = ended;
  main.report(THREAD_STARTED, undefined);
  main.on(CONFIRM_ENDED, bytes => ended.confirm(bytes));
  main.on(FLUSH_ENDED, ended.flush);
  main.on(FORGET_LOGINS, prefix => disconnects.forget(prefix));
  main.on(SCAN_CONNECTED, async scan => {
    await main.ownTurn();
    return scanConnected(shard, scan);
  });
  main.on(LOOK_UP_CONNECTED, keys => {
    ended.flush();
    return lookUpConnected(shard, keys);
  });
  return {
    async close() {
      // A stop that runs out of time leaves connections open.
      ended.hasGap ||= connections.size > 0;
      ended.flush();
    },
  };
};

function scanConnected({ sessions, turns }: Shard, scan: RowScan): RowSlice {
  turns.readClock();
  const atMs = turns.clusterMs();
  return sliceOfRows(
    sessions.from(clientOfKey(scan.from)),
    scan,
    ({ identity }) => deviceKey(identity),
    (writer, key, session) => {
      if (!isDevice(session)) return;
      const summary = summaryOf(session, atMs);
      writeRow(writer, key, summary);
      const { connectedAtMs, user, address, port } = connectionOf(session);
      const { by, reasonCode, reason } = OPEN;
      writeConnection(writer, { connectedAtMs, atMs, by, reasonCode, reason, user, address, port }, summary);
    },
  );
}

function lookUpConnected({ sessions, turns }: Shard, keys: readonly string[]): Sighting[] {
  turns.readClock();
  return keys.flatMap((key, at) => {
    const session = sessions.get(clientOfKey(key));
    if (session === undefined || !isDevice(session)) return [];
    return { at, summary: summaryOf(session, turns.clusterMs()), connections: [connectionOf(session)] };
  });
}

function isDevice({ connection }: Session): boolean {
  return connection.identity !== null && connection.policy.features.deviceHistory;
}

function summaryOf({ connection, hasAssignedId }: Session, nowMs: number): Summary {
  const summary = connection.summaryAt(nowMs);
  if (hasAssignedId || connection.isInternal) summary.standing = STANDING.RANDOM;
  return summary;
}

function connectionOf({
  connection: { connectedAtMs, identity, socket },
}: Session): Sighting['connections'][0] {
  const user = shortened(shownUserName(identity!.user));
  return { connectedAtMs, user, address: socket.remoteAddress, port: socket.remotePort };
}
