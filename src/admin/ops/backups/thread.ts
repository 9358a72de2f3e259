/** Reads the wills of clean sessions, which only the mqtt threads have. */

import { writeCleanWill } from '../../../broker/mqtt/server/session-end.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import type { ThreadContext, ThreadFeature } from '../../control/worker.js';
import { READ_WILLS, type ThreadWills } from './thread-messages.js';

const PAGE_BYTES = 64 * 1024;
const VISITS_MAX = 4096;

export const backupsInThread: ThreadFeature = context => {
  context.main.on(READ_WILLS, async from => {
    await context.main.ownTurn();
    return readWills(context, from);
  });
};

/** Returns a page of the wills that a backup saves. The last page has those of connections that have just closed. */
function readWills({ shard: { sessions }, willPolicy }: ThreadContext, from: ClientKey): ThreadWills {
  const writer = new ByteWriter(1024);
  let visits = 0;
  for (const session of sessions.from(from)) {
    const { tenant, clientId } = session.identity;
    if (writer.length >= PAGE_BYTES || ++visits > VISITS_MAX)
      return { wills: writer.copy(), next: { tenant, clientId }, isWhole: true };
    if (session.will?.retain || willPolicy === 'keep-will') writeCleanWill(writer, session, false);
  }
  const isWhole = sessions.closing.writeWills(writer, writer.length + PAGE_BYTES);
  return { wills: writer.copy(), isWhole };
}
