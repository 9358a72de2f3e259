/** Sets and ends the pause of all bridges after a restore. Each command throws a RecordsError to refuse. */
import type { FeatureContext } from '../../control/control.js';
import { BRIDGE_RECORDS_VERSION } from '../../kv/replicated/records.js';
import { isPausedByRestore, RESTORE_PAUSE, RESTORE_PAUSE_ID } from '../../records/definitions.js';
import { type Records, RecordsError } from '../../records/records.js';
import { hasFormat } from '../records/format.js';

/** Pauses every present and future bridge. Those in `except` are spared, unless an earlier restore has paused them. */
export async function beginRestorePause(
  context: FeatureContext,
  records: Records,
  except: readonly string[],
): Promise<void> {
  if (hasFormat(context, BRIDGE_RECORDS_VERSION) !== true)
    throw new RecordsError(
      'conflict',
      'a node of an earlier release might start the restored bridges; finish the upgrade of the cluster first (docs/upgrade.md), or pass --no-pause-bridges',
    );
  await records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, present => ({
    except: except.filter(name => !isPausedByRestore(present, name)),
  }));
}

export async function endRestorePause(records: Records): Promise<void> {
  await records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, () => undefined);
}

/** Takes one bridge out of the pause, if there is one. */
export async function exceptFromRestorePause(records: Records, name: string): Promise<void> {
  if (records.get(RESTORE_PAUSE, RESTORE_PAUSE_ID) === undefined) return;
  await records.update(RESTORE_PAUSE, RESTORE_PAUSE_ID, present =>
    isPausedByRestore(present, name) ? { except: [...present!.except, name] } : present,
  );
}
