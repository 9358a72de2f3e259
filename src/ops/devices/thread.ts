import { clientOfKey, deviceKey, writeRow } from '../../clients/device-record.js';
import { shortened } from '../../clients/words.js';
import type { ThreadFeature } from '../../control/worker.js';
import { shownUserName } from '../../mqtt/connection/client-log.js';
import { EndedConnections } from '../../mqtt/connection/ended-connections.js';
import type { Shard } from '../../mqtt/shard.js';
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

function scanConnected({ sessions, turns }: Shard, { prefix, from }: RowScan): RowSlice {
  turns.readWallClock();
  return sliceOfRows(
    sessions.from(clientOfKey(from)),
    prefix,
    ({ identity }) => deviceKey(identity),
    (writer, key, { connection }) =>
      connection.identity === null || writeRow(writer, key, connection.summaryAt(turns.wallMs())),
  );
}

function lookUpConnected({ sessions, turns }: Shard, keys: readonly string[]): Sighting[] {
  turns.readWallClock();
  return keys.flatMap((key, at) => {
    const connection = sessions.get(clientOfKey(key))?.connection;
    if (connection === undefined || connection.identity === null) return [];
    const { connectedAtMs, identity, socket } = connection;
    const user = shortened(shownUserName(identity.user));
    const open = { connectedAtMs, user, address: socket.remoteAddress, port: socket.remotePort };
    return { at, summary: connection.summaryAt(turns.wallMs()), connections: [open] };
  });
}
