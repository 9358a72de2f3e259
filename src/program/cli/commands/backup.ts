import { resolve } from 'node:path';
import { type Command, InvalidArgumentError, Option } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { clean } from '../../../admin/control/finding.js';
import { ShoalError } from '../../../common/base/errors.js';
import { configOf, type NodeRequestOptions, nodeCommand, portOf, print } from '../node-requests.js';
import { complain } from '../report.js';
import { BackupWriter, FILE_RECORD } from '../state/backup-file.js';
import { ClusterReader } from '../state/cluster-reader.js';
import { readRules } from '../state/cluster-state.js';
import { countsText } from '../state/contents.js';
import { PlacementSnapshot } from '../state/placement-snapshot.js';
import { Progress } from '../state/progress.js';
import { checkRestorable } from '../state/restorable.js';
import {
  datedFileIn,
  deleteAll,
  deleteParts,
  firstWith,
  type OlderBackups,
  olderBackups,
} from '../state/rotation.js';
import { SharedDisk } from '../state/shared-disk.js';

const HELP = `
  $ shoalmq backup shoalmq.backup                   # on any node of the cluster, or on a lone node
  $ shoalmq backup --keep 7 /var/backups/shoalmq    # for a timer: a dated file in that folder

A backup contains all persistent sessions with their subscriptions and waiting messages, wills, retained and delayed messages,
the cluster's map and its rules. It is made while the broker serves. "shoalmq restore" loads it.

The command checks every record of the file. Only then does it record the backup in the cluster, and delete older files.
Write backups to another disk than the node's. On the same disk, --keep gives way to the queues: it keeps fewer files,
and fails if the new one would cost queued messages.

Exit code 0: all is done. 1: it is not; a line says why.`;

const UNREADABLE_REMEDY =
  'No backup was written. Delete that record, or add --partial to save all other data.';

/** The next run is expected to need this multiple of the file's size, for its spool (state/spool.ts) and for growth. */
const NEXT_RUN_FACTOR = 1.25;

interface BackupOptions extends NodeRequestOptions {
  partial?: true;
  keep?: number;
}

export function addBackupCommand(program: Command): void {
  nodeCommand(
    program,
    'backup <file>',
    'write everything that the running cluster stores into one file',
    HELP,
  )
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
  const disk = SharedDisk.of(file, configOf(options).node.dataDir, port);
  if (keep !== undefined) return rotate(file, keep, port, disk);
  const { bytes, isWhole } = await write(file, port, { isPartial: partial });
  // A single backup never fails for this reason, because an upgrade or a repair may depend on it.
  if (disk !== undefined && (await disk.spareBytes()) < 0)
    complain("the backup takes room that the node's queues need; move it to another disk now");
  if (!partial || isWhole) await recordInCluster(port, file, bytes);
}

async function rotate(
  file: string,
  keep: number,
  port: AdminPort,
  disk: SharedDisk | undefined,
): Promise<void> {
  // cron mails a job's standard error, so only a person gets progress and advice.
  const isSilent = !process.stderr.isTTY;
  if (disk !== undefined && !isSilent)
    complain(
      "the backups are on the node's own disk, so they take room from its queues; choose another disk",
    );
  // A part may belong to a run that is still under way, so it is deleted only if it is in the way or outdated.
  const { bytes } = await write(file, port, { disk, isSilent }).catch(async (error: ShoalError) => {
    const parts = error.code === 'SHOAL_STORAGE_FULL' ? await deleteParts(file) : [];
    if (parts.length === 0) throw error;
    printDeleted(parts);
    return write(file, port, { disk, isSilent });
  });
  const older = await olderBackups(file, keep);
  if (older.fuller.length > 0)
    complain(
      `the new backup has no sessions or messages of clients, and does not replace ${older.fuller.at(-1)}; if the node has lost its data, restore that file`,
    );
  await recordInCluster(port, file, bytes, older.fuller.length === 0);
  printDeleted(await deleteParts(file));
  await deleteOlder(older, disk === undefined ? 0 : NEXT_RUN_FACTOR * bytes - (await disk.spareBytes()));
}

/** Deletes the outdated backups, and as many further ones as it takes to free `lackingBytes`, if they have that much. */
async function deleteOlder({ outdated, spare }: OlderBackups, lackingBytes: number): Promise<void> {
  const enough = await firstWith(lackingBytes, [...outdated, ...spare]);
  const displaced = enough?.slice(outdated.length) ?? [];
  await deleteAll([...outdated, ...displaced]);
  printDeleted([...outdated, ...displaced]);
  if (displaced.length > 0)
    complain("fewer backups are kept than --keep asks for, because the node's queues need the room");
  if (enough === undefined)
    complain(
      "space is short on the node's disk: its queues may stop growing, and the next backup may fail; choose another disk",
    );
}

function printDeleted(files: readonly string[]): void {
  for (const file of files) print(`${file} is deleted`);
}

interface WriteOptions {
  readonly disk?: SharedDisk | undefined;
  readonly isPartial?: boolean;
  /** True if no progress is printed. */
  readonly isSilent?: boolean;
}

async function write(file: string, port: AdminPort, { disk, isPartial = false, isSilent }: WriteOptions) {
  const writer = await BackupWriter.create(file, disk);
  const { contents, lacks } = await Progress.during(
    progress => fill(writer, port, progress, isPartial),
    isSilent,
  ).finally(() => writer.close());
  print(`${file} has ${countsText(contents.counts)}: ${writer.bytes.toLocaleString('en')} bytes`);
  printLacks(lacks);
  return { bytes: writer.bytes, isWhole: lacks.size === 0 };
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

/**
 * The file is good even if this fails, as it does while the node's disk is full. Unless it `mayBeFirst`, a cluster without
 * an earlier backup records nothing, so that the status of an empty replacement keeps warning.
 */
async function recordInCluster(
  port: AdminPort,
  file: string,
  bytes: number,
  mayBeFirst = true,
): Promise<void> {
  try {
    if (!mayBeFirst && (await call(port, 'GET /api/v1/backups')).last === undefined) return;
    await call(port, 'PUT /api/v1/backups/last', { body: { file: resolve(file), bytes } });
  } catch (error) {
    if (!(error instanceof ShoalError)) throw error;
    complain(`the file is complete, but the cluster has not recorded it: ${clean(error.message)}`);
  }
}

export function printLacks(lacks: Iterable<string>): void {
  for (const words of lacks) print(`The backup lacks ${clean(words)}.`);
}
