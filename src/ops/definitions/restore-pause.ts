/** Sets and ends the pause of all bridges after a restore. Each command throws a RecordsError to refuse. */
import { isPausedByRestore, RESTORE_PAUSE, RESTORE_PAUSE_ID } from '../../records/definitions.js';
import { type Records, RecordsError } from '../../records/records.js';
import { knowsBridgeRecords } from '../bridges/format.js';
import type { Definitions } from './feature.js';
import { settle } from './preconditions.js';

/** Pauses every present and future bridge. Those in `except` are spared, unless an earlier restore has paused them. */
export async function beginRestorePause(
  definitions: Definitions,
  except: readonly string[],
): Promise<string[]> {
  if (knowsBridgeRecords(definitions.context) !== true)
    throw new RecordsError(
      'conflict',
      'a node of an earlier release might start the restored bridges; finish the upgrade of the cluster first (docs/upgrade.md), or pass --no-pause-bridges',
    );
  await definitions.records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, present => ({
    except: except.filter(name => !isPausedByRestore(present, name)),
  }));
  return (await settle(definitions)).warnings;
}

export async function endRestorePause(definitions: Definitions): Promise<string[]> {
  await definitions.records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, () => undefined);
  return (await settle(definitions)).warnings;
}

/** Takes one bridge out of the pause, if there is one. */
export async function exceptFromRestorePause(records: Records, name: string): Promise<void> {
  if (records.get(RESTORE_PAUSE, RESTORE_PAUSE_ID) === undefined) return;
  await records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, present =>
    isPausedByRestore(present, name) ? { except: [...present!.except, name] } : present,
  );
}
