import { execFile } from 'node:child_process';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { ByteWriter } from '../src/common/base/bytes.js';
import { RECORD, writeRecord } from '../src/common/contract/state.js';
import { BackupWriter } from '../src/program/cli/state/backup-file.js';
import { writeSessionExport } from '../src/storage/inbox/format/import-commands.js';
import { topicOf } from './stored.js';
import { ROOT } from './targets.js';

const DAY_SECONDS = 86_400;

/**
 * Gives an empty cluster the sessions that `makeSessions` would, through a backup file, which is ten times as fast.
 * `dataDir` is the directory of one of its nodes.
 */
export async function restoreSessions(dataDir: string, count: number): Promise<void> {
  const file = `${dataDir}.backup`;
  const [records, body] = [new ByteWriter(), new ByteWriter()];
  for (let device = 0; device < count; device++) {
    writeSessionExport(body.reset(), {
      tenant: 'default',
      clientId: `device-${device}`,
      expirySeconds: DAY_SECONDS,
      detachedAtMs: Date.now(),
      nextSeq: 1,
      sentSeq: 0,
      will: undefined,
      subscriptions: [{ filter: topicOf(device), options: 1, subscriptionId: 0 }],
      received: [],
      pendingPubrels: [],
      queue: [],
    });
    writeRecord(records, { kind: RECORD.SESSION, body: body.view() });
  }
  const backup = await BackupWriter.create(file);
  await backup.write(records.view());
  await backup.finish({ retained: 0, sessions: count, entries: 0 });
  await backup.close();
  const command = [path.join(ROOT, 'dist', 'cli.js'), 'restore', file, '--set', `node.dataDir=${dataDir}`];
  await promisify(execFile)(process.execPath, command);
  await rm(file);
}
