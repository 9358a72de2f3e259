/** Sets and ends the pause of all bridges after a restore. Each command throws a RecordsError to refuse. */
import { isPausedByRestore, RESTORE_PAUSE, RESTORE_PAUSE_ID } from '../../../broker/records/definitions.js';
import type { Records } from '../../../broker/records/records.js';

/** Pauses every present and future bridge. Those in `except` are spared, unless an earlier restore has paused them. */
export async function beginRestorePause(records: Records, except: readonly string[]): Promise<void> {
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
