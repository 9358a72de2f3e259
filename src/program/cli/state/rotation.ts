/**
 * Names and deletes the files of `shoalmq backup --keep`. Files with a later date than the new one are left alone, so a
 * clock that was once ahead cannot displace the real backups.
 */
import { readdir, rm, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { ShoalError } from '../../../common/base/errors.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { isSys } from '../../../storage/retain/sys-topics.js';
import { isCleanWill } from '../../../storage/store/transfer/clean-wills.js';
import { readChecked } from '../../../storage/store/transfer/record-check.js';
import { FILE_RECORD, readBackup } from './backup-file.js';
import { isBridgeState, isLastBackup } from './contents.js';

const DATED_NAME = /^shoalmq-\d{8}T\d{6}\.\d{3}Z\.backup(\.part)?$/;

/** A backup never displaces one of a higher rank, because it may come from an empty replacement of the node. */
const RANK = { EMPTY: 0, ONLY_MAP: 1, SESSIONS_OR_MESSAGES: 2 } as const;

export function datedFileIn(folder: string): string {
  return join(folder, `shoalmq-${new Date().toISOString().replaceAll(/[-:]/g, '')}.backup`);
}

/** Deletes the parts that stopped runs before `newest` have left, and returns their paths. */
export async function deleteParts(newest: string): Promise<string[]> {
  const parts = await filesBefore(newest, '.part');
  await deleteAll(parts);
  return parts;
}

/** The backups that precede a checked one, each list from the oldest on. */
export interface OlderBackups {
  /** Enough newer files have replaced these. */
  readonly outdated: string[];
  /** These are kept while there is room. */
  readonly spare: string[];
  /** These have a kind of data that the checked file lacks. */
  readonly fuller: string[];
}

export async function olderBackups(newest: string, keep: number): Promise<OlderBackups> {
  const older: OlderBackups = { outdated: [], spare: [], fuller: [] };
  const newestRank = await rankOf(newest);
  const newerRanks = [newestRank];
  for (const file of (await filesBefore(newest, '.backup')).reverse()) {
    const rank = await rankOf(file);
    const isOutdated = newerRanks.filter(newer => newer >= rank).length >= keep;
    older[rank > newestRank ? 'fuller' : isOutdated ? 'outdated' : 'spare'].unshift(file);
    newerRanks.push(rank);
  }
  return older;
}

/** Returns the first files that together have at least `bytes`, or undefined if all of them have less. */
export async function firstWith(bytes: number, files: readonly string[]): Promise<string[] | undefined> {
  const chosen: string[] = [];
  let chosenBytes = 0;
  for (const file of files) {
    if (chosenBytes >= bytes) break;
    chosen.push(file);
    chosenBytes += (await stat(file).catch(fail)).size;
  }
  return chosenBytes >= bytes ? chosen : undefined;
}

export async function deleteAll(files: readonly string[]): Promise<void> {
  for (const file of files) await rm(file, { force: true }).catch(fail);
}

async function filesBefore(newest: string, suffix: string): Promise<string[]> {
  const folder = dirname(newest);
  return (await readdir(folder).catch(fail))
    .filter(name => DATED_NAME.test(name) && name.endsWith(suffix) && name < basename(newest))
    .sort()
    .map(name => join(folder, name));
}

/** Sessions and messages precede the map, so the first record with data decides. An unreadable file may have any data. */
async function rankOf(file: string): Promise<number> {
  try {
    for await (const record of readBackup(file))
      if (isUsersData(record))
        return record.kind === RECORD.ENTRY ? RANK.ONLY_MAP : RANK.SESSIONS_OR_MESSAGES;
    return RANK.EMPTY;
  } catch {
    return RANK.SESSIONS_OR_MESSAGES;
  }
}

/** Returns false for the records that even an empty node makes, such as the idle session of a configured bridge. */
function isUsersData(record: StateRecord): boolean {
  if (record.kind >= FILE_RECORD.HEAD || isCleanWill(record)) return false;
  if (record.kind === RECORD.ENTRY) return !isLastBackup(record) && !isBridgeState(record);
  const checked = readChecked(record);
  if ('queue' in checked) return checked.queue.length > 0 || !checked.clientId.startsWith(BRIDGE_ID_PREFIX);
  const { topic } = checked.message;
  return !isSys(topic) && !Buffer.from(topic).toString().startsWith(BRIDGE_ID_PREFIX);
}

function fail(cause: Error): never {
  throw new ShoalError('SHOAL_BACKUP_FILE', `older backups cannot be deleted: ${cause.message}`, {
    cause,
    remedy: 'Let this user list and delete the files of that folder.',
  });
}
