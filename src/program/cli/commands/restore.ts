import type { Command } from 'commander';
import type { AdminPort } from '../../../admin/api/io/client.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { readSessionExport, writeSessionExport } from '../../../storage/inbox/format/import-commands.js';
import { type NodeRequestOptions, portOf, print, withNodeOptions } from '../node-requests.js';
import { refused } from '../report.js';
import { readBackup } from '../state/backup-file.js';
import { countsText } from '../state/contents.js';
import {
  examineTarget,
  type LoadOptions,
  load,
  type Source,
  type Target,
  withLoadOptions,
} from '../state/load.js';
import { Progress } from '../state/progress.js';
import { checkRestorable } from '../state/restorable.js';
import { printLacks } from './backup.js';

const HELP = `
  $ shoalmq restore shoalmq.backup          # on a node of an empty cluster
  $ shoalmq bridges resume --all            # afterwards, unless the original still runs
  $ shoalmq restore --check shoalmq.backup  # needs no node

The command checks every record of the file before it changes anything. Elapsed time counts: what has expired since the backup
is gone. If a restore is interrupted, run it again: it continues. Once it has finished, the same file changes nothing.

Exit code 0: all is done. 1: it is not; a line says why.`;

export function addRestoreCommand(program: Command): void {
  const command = program
    .command('restore <file>')
    .description('restore a backup into a running cluster that is empty');
  withLoadOptions(withNodeOptions(command))
    .addHelpText('after', HELP)
    .option('--check', 'only check that the file can be restored, without a node')
    .action((file: string, options: NodeRequestOptions & LoadOptions & { check?: true }) =>
      options.check ? checkFile(file) : restore(file, portOf(options), options),
    );
}

async function checkFile(file: string): Promise<void> {
  const { head, counts, lacks } = await Progress.during(progress => checkRestorable(file, progress));
  print(`${file} can be restored: it has ${countsText(counts)} of ${new Date(head.atMs).toISOString()}`);
  printLacks(lacks);
}

async function restore(file: string, port: AdminPort, options: LoadOptions): Promise<void> {
  const { head, contents, lacks } = await Progress.during(progress => checkRestorable(file, progress));
  const source: Source = {
    id: head.source,
    contents,
    isMerged: false,
    async *read() {
      for await (const record of readBackup(file)) yield withoutPacketIds(record);
    },
  };
  const target = await examineTarget(port, source);
  if (target.earlier === 'finished')
    return print(`Nothing has changed, because the cluster has restored ${file} before.
To get its data back, restore it to nodes with new data directories (node.dataDir).`);
  refuseFilled(file, target);
  const { taken, notes } = await load(port, source, target, options);
  print(`${countsText(taken)} of ${new Date(head.atMs).toISOString()} are restored`);
  for (const note of notes) print(note);
  printLacks(lacks);
}

/**
 * Removes the packet ids of a publisher's unreleased QoS 2 messages. The client may have released them after the backup, and
 * the broker would take their next use for a repeat. Even DUP proves nothing, because a newer message may be resent too.
 */
function withoutPacketIds(record: StateRecord): StateRecord {
  if (record.kind !== RECORD.SESSION) return record;
  const session = readSessionExport(new ByteReader(record.body));
  if (session.received.length === 0 && !session.partlyDelivered?.size) return record;
  const writer = new ByteWriter(record.body.length);
  writeSessionExport(writer, { ...session, received: [], partlyDelivered: new Map() });
  return { ...record, body: writer.view() };
}

/** Refuses to restore into a cluster that has data, unless an interrupted restore of the same backup put it there. */
function refuseFilled(file: string, { earlier, held }: Target): void {
  if (earlier === 'interrupted' || held.sessions + held.retained === 0) return;
  throw refused(
    `${file} is not restored: the cluster has ${countsText(held)} already`,
    'Restore it to nodes with new data directories (node.dataDir). Start them without queues and bridges, whose sessions count too, and add those with a reload afterwards.',
  );
}
