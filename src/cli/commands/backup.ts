import { resolve } from 'node:path';
import { type Command, InvalidArgumentError, Option } from 'commander';
import { type AdminPort, call } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { clean } from '../../control/finding.js';
import { CHAIN_GUARD } from '../../store/transfer/chain-guard.js';
import { type NodeRequestOptions, portOf, print, withNodeOptions } from '../node-requests.js';
import { complain } from '../report.js';
import { BackupWriter, FILE_RECORD } from '../state/backup-file.js';
import { ClusterReader } from '../state/cluster-reader.js';
import { readRules } from '../state/cluster-state.js';
import { countsText } from '../state/contents.js';
import { PlacementSnapshot } from '../state/placement-snapshot.js';
import { Progress } from '../state/progress.js';
import { isUnknownRoute } from '../state/record-import.js';
import { checkRestorable } from '../state/restorable.js';
import { datedFileIn, deleteOlder } from '../state/rotation.js';

const HELP = `
  $ shoalmq backup shoalmq.backup                   # on any node of the cluster, or on a lone node
  $ shoalmq backup --keep 7 /var/backups/shoalmq    # for a timer: a dated file in that folder

A backup contains all persistent sessions with their subscriptions and waiting messages, wills, retained and delayed messages,
the cluster's map and its rules. It is made while the broker serves. "shoalmq restore" loads it.

The command checks every record of the file. Only then does it record the backup in the cluster, and delete older files.

Exit code 0: all is done. 1: it is not; a line says why.`;

const UNREADABLE_REMEDY =
  'No backup was written. Delete that record, or add --partial to save all other data.';

interface BackupOptions extends NodeRequestOptions {
  partial?: true;
  keep?: number;
}

export function addBackupCommand(program: Command): void {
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
    .addOption(
      new Option('--keep <files>', 'take <file> as a folder, and keep this many dated backups in it')
        .argParser(parseKeep)
        .conflicts('partial'),
    )
    .action(backup);
}

function parseKeep(text: string): number {
  if (/^[1-9]\d{0,5}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('Give a whole number of files from 1 on, such as 7.');
}

async function backup(path: string, options: BackupOptions): Promise<void> {
  const { keep, partial = false } = options;
  const port = portOf(options);
  const file = keep === undefined ? path : datedFileIn(path);
  const writer = await BackupWriter.create(file);
  const { contents, lacks } = await Progress.during(progress =>
    fill(writer, port, progress, partial),
  ).finally(() => writer.close());
  print(`${file} has ${countsText(contents.counts)}: ${writer.bytes.toLocaleString('en')} bytes`);
  printLacks(lacks);
  if (!partial || lacks.size === 0) await recordInCluster(port, resolve(file), writer.bytes);
  if (keep !== undefined) for (const older of await deleteOlder(file, keep)) print(`${older} is deleted`);
}

async function fill(
  writer: BackupWriter,
  port: AdminPort,
  progress: Progress,
  isPartial: boolean,
): Promise<ClusterReader> {
  const placements = await PlacementSnapshot.request(port);
  const reader = new ClusterReader(port, placements, progress, isPartial);
  progress.begin('reading');
  // Wills and delayed messages pass from the sessions to the retained messages, so only this order of reading finds those
  // that become due meanwhile. A restore needs the opposite order.
  for (const pieces of [reader.stored('sessions'), reader.stored('map'), reader.cleanWills()])
    for await (const bytes of pieces) await writer.defer(bytes);
  if (reader.contents.hasChains) await writer.record(CHAIN_GUARD);
  for await (const bytes of reader.stored('retained')) await writer.write(bytes);
  await placements.confirm();
  const rules = await readRules(port);
  await writer.writeDeferred(progress);
  await writer.json(FILE_RECORD.RULES, rules);
  await writer.finish(reader.contents.counts, [...reader.lacks], part =>
    checkRestorable(part, progress, UNREADABLE_REMEDY),
  );
  return reader;
}

/** The file is good even if this fails, as it does while the node's disk is full. */
async function recordInCluster(port: AdminPort, file: string, bytes: number): Promise<void> {
  try {
    await call(port, 'PUT /api/v1/backups/last', { body: { file, bytes } });
  } catch (error) {
    if (!(error instanceof ShoalError)) throw error;
    if (!isUnknownRoute(error))
      complain(`the file is complete, but the cluster has not recorded it: ${clean(error.message)}`);
  }
}

export function printLacks(lacks: Iterable<string>): void {
  for (const words of lacks) print(`The backup lacks ${clean(words)}.`);
}
