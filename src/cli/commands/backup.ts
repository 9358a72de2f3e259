import type { Command } from 'commander';
import type { AdminPort } from '../../api/io/client.js';
import { ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { RecordReader, writeRecord } from '../../contract/state.js';
import { clean } from '../../control/finding.js';
import { holeWords } from '../../ops/storage/holes.js';
import type { HoleRow } from '../../ops/storage/ranges.js';
import { type NodeRequestOptions, ofGroup, portOf, print, withNodeOptions } from '../node-requests.js';
import { complain } from '../report.js';
import { type Backup, BackupWriter, type Counts, FILE_RECORD, readBackup } from '../state/backup-file.js';
import {
  count,
  importRecords,
  importStatus,
  readRules,
  readState,
  type Service,
} from '../state/cluster-state.js';
import { PlacementSnapshot } from '../state/placement-snapshot.js';
import { checkRestorable, StreamCheck } from '../state/restorable.js';

const HELP = `
  $ shoalmq backup shoalmq.backup                   # on any node of the cluster, or of a lone node
  $ shoalmq restore shoalmq.backup                  # on a node of an empty cluster
  $ shoalmq restore --check shoalmq.backup          # needs no node

A backup contains all persistent sessions with their subscriptions, waiting messages and half-finished handshakes, retained and
delayed messages, the cluster's map and its rules. It is made while the broker serves. Elapsed time counts: what has expired
when it is restored is gone. If a restore is interrupted, run it again: it continues.

Both commands check every record of the file: a backup before it reports success, and a restore before it changes anything.

Exit code 0: all is done. 1: it is not; a line says why.`;

const UNREADABLE_REMEDY =
  'No backup was written. Delete that record, or add --partial to save all other data.';
const PROGRESS_INTERVAL_MS = 5_000;

export function addBackupCommands(program: Command): void {
  withNodeOptions(
    program
      .command('backup <file>')
      .description('write everything that the running cluster stores into one file'),
  )
    .addHelpText('after', HELP)
    .option(
      '--partial',
      'leave out and list the keys of which no running node has a replica, and any unreadable record',
    )
    .action((file: string, options: NodeRequestOptions & { partial?: true }) =>
      backup(file, portOf(options), options.partial === true),
    );
  withNodeOptions(
    program.command('restore <file>').description('restore a backup into a running cluster that is empty'),
  )
    .addHelpText('after', HELP)
    .option('--check', 'only check that the file can be restored, without a node')
    .action((file: string, options: NodeRequestOptions & { check?: true }) =>
      options.check ? checkFile(file) : restore(file, portOf(options)),
    );
}

async function backup(file: string, port: AdminPort, isPartial: boolean): Promise<void> {
  const counts: Counts = { retained: 0, sessions: 0, entries: 0 };
  const lacks: string[] = [];
  const writer = await BackupWriter.create(file);
  const progress = reportProgress(counts);
  try {
    const placements = await PlacementSnapshot.request(port);
    const check = isPartial ? new StreamCheck() : undefined;
    const kept = new ByteWriter();
    const read = async function* (service: Service): AsyncGenerator<Buffer> {
      for (const group of service === 'map' ? [''] : placements.groups) {
        const records = new RecordReader();
        const skip = (hole: HoleRow) =>
          lacks.push(holeWords(hole) + (group && `, in the group ${clean(group)}`));
        for await (const piece of readState(ofGroup(port, group), service, isPartial ? skip : undefined)) {
          kept.reset();
          for (const record of records.take(piece)) {
            // A moved tenant's records may not have been deleted from its old group yet.
            if (service !== 'map' && placements.groupOf(record) !== group) continue;
            const refusal = check?.refusalOf(record);
            if (refusal !== undefined) {
              lacks.push(refusal);
              continue;
            }
            count(counts, record);
            writeRecord(kept, record);
          }
          yield kept.copy();
        }
      }
    };
    // Wills and delayed messages pass from the sessions to the retained messages, so only this order of reading finds those
    // that become due meanwhile. A restore needs the opposite order.
    for await (const bytes of read('sessions')) await writer.defer(bytes);
    for await (const bytes of read('retained')) await writer.write(bytes);
    await writer.writeDeferred();
    for await (const bytes of read('map')) await writer.write(bytes);
    await placements.confirm();
    await writer.json(FILE_RECORD.RULES, await readRules(port));
    await writer.finish(counts, lacks, part => checkRestorable(part, UNREADABLE_REMEDY));
  } finally {
    clearInterval(progress);
    await writer.close();
  }
  print(`${file} has ${countsText(counts)}: ${writer.bytes.toLocaleString('en')} bytes`);
  printLacks(lacks);
}

function printLacks(lacks: readonly string[]): void {
  for (const words of lacks) print(`The backup lacks ${clean(words)}.`);
}

async function checkFile(file: string): Promise<void> {
  const { head, counts, lacks } = await checkRestorable(file);
  print(`${file} can be restored: it has ${countsText(counts)} of ${new Date(head.atMs).toISOString()}`);
  printLacks(lacks);
}

async function restore(file: string, port: AdminPort): Promise<void> {
  const found = await checkRestorable(file);
  await refuseFilled(found, port);
  const counts: Counts = { retained: 0, sessions: 0, entries: 0 };
  const progress = reportProgress(counts);
  try {
    await importRecords(port, found.head.source, () => readBackup(file), counts, complain);
  } finally {
    clearInterval(progress);
  }
  print(`${countsText(counts)} of ${new Date(found.head.atMs).toISOString()} are restored`);
  printLacks(found.lacks);
}

/** Refuses to restore into a cluster that has data, unless an interrupted restore of the same backup put it there. */
async function refuseFilled({ file, head }: Backup, port: AdminPort): Promise<void> {
  const placements = await PlacementSnapshot.request(port);
  const counts: Counts = { retained: 0, sessions: 0, entries: 0 };
  for (const group of placements.groups)
    for (const service of ['sessions', 'retained'] as const) {
      const { steps, held } = await importStatus(
        ofGroup(port, group),
        service,
        placements.importIdOf(head.source),
      );
      if (steps > 0) return;
      counts[service] += held;
    }
  if (counts.sessions + counts.retained === 0) return;
  const held = countsText(counts);
  throw new ShoalError('SHOAL_ADMIN_REFUSED', `${file} is not restored: the cluster has ${held} already`, {
    remedy:
      'Restore it to nodes with new data directories (node.dataDir). Start them without queues and bridges, whose sessions count too, and add those with a reload afterwards.',
  });
}

/** Prints the counts to standard error periodically, until the returned timer is cleared. */
export function reportProgress(counts: Counts): NodeJS.Timeout {
  return setInterval(() => complain(`${countsText(counts)} so far`), PROGRESS_INTERVAL_MS);
}

export function countsText({ sessions, retained, entries, delayed = 0, wills = 0 }: Counts): string {
  const number = (value: number, one: string, more = `${one}s`) =>
    `${value.toLocaleString('en')} ${value === 1 ? one : more}`;
  const all = [number(sessions, 'session'), number(retained, 'retained message')];
  if (delayed > 0) all.push(number(delayed, 'delayed message'));
  if (wills > 0) all.push(number(wills, 'will of a clean session', 'wills of clean sessions'));
  if (entries > 0) all.push(number(entries, 'entry of the map', 'entries of the map'));
  return `${all.slice(0, -1).join(', ')} and ${all.at(-1)}`;
}
