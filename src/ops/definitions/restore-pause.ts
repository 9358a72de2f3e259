/** Sets and ends the pause of all bridges after a restore. Each command throws a RecordsError to refuse. */
import { BRIDGE, isPausedByRestore, RESTORE_PAUSE, RESTORE_PAUSE_ID } from '../../records/definitions.js';
import type { Records } from '../../records/records.js';
import { bridgesFeature } from '../bridges/feature.js';
import type { Definitions } from './feature.js';
import { storedBridgeNames } from './stored.js';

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

/**
 * Ends the pause once it holds no bridge back, so that it cannot surprise an operator who adds one months later. A session
 * without a bridge may be that of a restored bridge which has yet to be put into the configuration.
 */
export async function endUnusedRestorePause({ records, requests, context }: Definitions): Promise<void> {
  const pause = await records.getLatest(RESTORE_PAUSE, RESTORE_PAUSE_ID);
  if (pause === undefined) return;
  const states = await requests.state.requestAll({});
  const unpaused = [
    ...storedBridgeNames(records).filter(name => records.get(BRIDGE, name)?.settings.paused !== true),
    ...states.responses.flatMap(({ value }) =>
      value.configuredBridges.filter(name => !value.pausedBridges.includes(name)),
    ),
  ];
  if (states.missing.length > 0 || unpaused.some(name => isPausedByRestore(pause, name))) return;
  const { leftovers = [], missing } = await context.use(bridgesFeature).report();
  const hasUnclaimed = leftovers.some(({ name }) => isPausedByRestore(pause, name));
  if (missing.length === 0 && !hasUnclaimed) await endRestorePause(records);
}
