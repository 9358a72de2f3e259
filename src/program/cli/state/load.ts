/**
 * The steps that `restore` and `import` share: loading checked records once, and saying what the cluster has taken.
 *
 * A load marks its beginning and its end as two empty steps of a second source. The ranges keep such counters for good
 * (kv/coprocessor/import-progress.ts), in every release, and no backup copies them.
 */
import type { Command } from 'commander';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { RECORD, type StateRecord } from '../../../common/contract/state.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { writeQueueExport } from '../../../storage/inbox/format/import-commands.js';
import { ofGroup } from '../node-requests.js';
import { complain } from '../report.js';
import type { Counts } from './backup-file.js';
import { Feed, importRecords, importStatus } from './cluster-state.js';
import {
  type Contents,
  countsText,
  isLastBackup,
  isRestorePause,
  noCounts,
  type RecordStream,
} from './contents.js';
import { PlacementSnapshot } from './placement-snapshot.js';
import { Progress } from './progress.js';

/** A backup or some data directories whose records have been checked. */
export interface Source {
  readonly id: number;
  readonly contents: Contents;
  /** True if the cluster may be in use already, so that its own bridges must go on. */
  readonly isMerged: boolean;
  read(): RecordStream;
}

export interface LoadOptions {
  readonly pauseBridges?: boolean;
}

export function withLoadOptions(command: Command): Command {
  return command
    .option('--pause-bridges', 'leave all bridges and sinks paused; this is the default')
    .option(
      '--no-pause-bridges',
      'let them connect to their targets at once, because the original no longer runs',
    );
}

// -- Earlier loads -------------------------------------------------------------------------------------------

const MARK = { NONE: 0, BEGUN: 1, FINISHED: 2 } as const;
const HALF_OF_IDS = 2 ** 52;

function markIdOf({ id }: Source): number {
  return id > HALF_OF_IDS ? id - HALF_OF_IDS : id + HALF_OF_IDS - 1;
}

async function setMark(port: AdminPort, source: Source, mark: number): Promise<void> {
  const writer = new ByteWriter(64);
  writeQueueExport(writer, { tenant: DEFAULT_TENANT, clientId: '$import' }, []);
  const feed = new Feed(port, 'sessions', markIdOf(source));
  for (let step = 0; step < mark; step++) await feed.add({ kind: RECORD.QUEUE, body: writer.view() });
  await feed.finish();
}

export interface Target {
  /** Says how far the cluster has loaded the same source before. */
  readonly earlier: 'none' | 'interrupted' | 'finished';
  readonly held: Counts;
}

export async function examineTarget(port: AdminPort, source: Source): Promise<Target> {
  const placements = await PlacementSnapshot.request(port);
  const held = noCounts();
  let steps = 0;
  for (const group of placements.groups)
    for (const service of ['sessions', 'retained'] as const) {
      const status = await importStatus(ofGroup(port, group), service, placements.importIdOf(source.id));
      held[service] += status.held;
      steps += status.steps;
    }
  const { steps: mark } = await importStatus(port, 'sessions', markIdOf(source));
  // The stored progress of an import may have no mark.
  const hasAllSteps = steps > 0 && steps >= source.contents.steps;
  if (mark === MARK.FINISHED || (mark === MARK.NONE && hasAllSteps)) return { earlier: 'finished', held };
  return { earlier: steps > 0 ? 'interrupted' : 'none', held };
}

// -- Loading -------------------------------------------------------------------------------------------------

/** Returns what the cluster has taken, and sentences about the rest and about the bridges. */
export async function load(
  port: AdminPort,
  source: Source,
  { earlier }: Target,
  options: LoadOptions,
): Promise<{ readonly taken: Counts; readonly notes: readonly string[] }> {
  const { contents } = source;
  if (contents.hasChains) await checkChainsApply(port);
  const isPaused = options.pauseBridges !== false && (await pauseBridges(port, source));
  const taken = noCounts();
  await setMark(port, source, MARK.BEGUN);
  const { expired, present } = await Progress.during(progress => {
    let passes = 0;
    async function* read(): AsyncGenerator<StateRecord> {
      progress.begin(passes++ === 0 ? 'loading' : 'loading the wills and delayed messages', contents.bytes);
      for await (const record of source.read()) {
        if (!isLastBackup(record) && !isRestorePause(record)) yield record;
        progress.add(record.body.length);
      }
    }
    return importRecords(port, source.id, read, taken, complain);
  });
  await setMark(port, source, MARK.FINISHED);
  const [gone, kept] = [countsText(expired, []), countsText(present, [])];
  const notes: string[] = [];
  if (earlier === 'interrupted') notes.push('These numbers include the work of an interrupted run.');
  if (gone !== '') notes.push(`${gone} had expired.`);
  if (kept !== '') notes.push(`The cluster already had ${kept}, and keeps its own.`);
  if (present.sessions > 0)
    notes.push('Its sessions gain the queued messages that match their subscriptions.');
  if (isPaused)
    notes.push(
      `${source.isMerged ? 'The new bridges' : 'Bridges'} and sinks are paused, also those that you add to the configuration file. Unless the original still runs, resume them with "shoalmq bridges resume --all".`,
    );
  return { taken, notes };
}

/** Returns false if there is nothing to pause. A sink that is not durable has no session, so the cluster may have one. */
async function pauseBridges(port: AdminPort, { contents, isMerged }: Source): Promise<boolean> {
  const own = (await call(port, 'GET /api/v1/bridges')).items.map(({ name }) => name);
  if (!contents.hasBridges && (isMerged || own.length === 0)) return false;
  const body = { except: isMerged ? own : [] };
  const { warnings = [] } = await call(port, 'PUT /api/v1/definitions/restore-pause', { body });
  for (const warning of warnings) complain(`pausing the bridges: ${warning}`);
  return true;
}

async function checkChainsApply(port: AdminPort): Promise<void> {
  if (!(await call(port, 'GET /api/v1/definitions')).isEnabled)
    complain('a node has admin.definitions: false, so it will ignore the stored chains of logins and rights');
}
