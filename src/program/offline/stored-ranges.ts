import { keyWords, serviceWords } from '../../admin/ops/storage/ranges.js';
import { ShoalError } from '../../common/base/errors.js';
import type { KvReader } from '../../storage/kv/engine/engine.js';
import { compareKeys, SERVICE } from '../../storage/kv/keys.js';
import { overlap, wholeService } from '../../storage/kv/kv.js';
import { NUMBERS_VERSION } from '../../storage/kv/migrate/old-rules.js';
import type { Descriptor } from '../../storage/kv/replicated/descriptor.js';
import { RangeLog } from '../../storage/kv/replicated/log.js';
import { heldRanges, leadingRanges } from '../../storage/store/transfer/held-ranges.js';

/** A replica in the database of a store that is not in use. */
export interface StoredRange extends Descriptor {
  readonly engine: KvReader;
  readonly applied: number;
}

/** Returns the newest replica of each range of a service that the stores of one group hold, in key order. */
export function newestRanges(engines: readonly KvReader[], service: number): StoredRange[] {
  const all = engines.flatMap(engine =>
    heldRanges(engine, service).map(range => ({
      ...range,
      engine,
      applied: RangeLog.open(range.id, engine)?.applied ?? 0,
    })),
  );
  if (new Set(all.filter(({ isEmpty }) => !isEmpty).map(({ keySpaceId }) => keySpaceId)).size > 1)
    throw new ShoalError('SHOAL_DATA_DIR_UNUSABLE', 'the directories belong to different clusters', {
      remedy: 'Import them one after another.',
    });
  all.sort(
    (one, other) =>
      Number(one.isEmpty) - Number(other.isEmpty) || other.epoch - one.epoch || other.applied - one.applied,
  );
  const newest: StoredRange[] = [];
  for (const range of all)
    if (!newest.some(({ boundary }) => overlap(boundary, range.boundary))) newest.push(range);
  return newest.sort((one, other) => compareKeys(one.boundary.start, other.boundary.start));
}

/**
 * Throws SHOAL_DATA_DIR_UNUSABLE if an import would silently leave out sessions or retained messages of a group. Below
 * storage format 7, a node has no range of a service only if it was configured so.
 */
export function assertComplete(
  sessions: readonly StoredRange[],
  retained: readonly StoredRange[],
  where: string,
): void {
  const mayBeSpread = retained.some(({ version }) => version >= NUMBERS_VERSION);
  if (sessions.length > 0 || mayBeSpread) assertCovered(sessions, SERVICE.SESSIONS, where);
  if (retained.length > 0) assertCovered(retained, SERVICE.RETAINED, where);
}

function assertCovered(ranges: readonly StoredRange[], service: number, where: string): void {
  const all = wholeService(service);
  const { leading, end } = leadingRanges(ranges, all);
  if (compareKeys(end, all.end) === 0) return;
  const next = ranges[leading.length]?.boundary.start;
  const from = leading.length === 0 ? 'the first key' : JSON.stringify(keyWords(end));
  const to = next === undefined ? 'the last key' : JSON.stringify(keyWords(next));
  throw new ShoalError(
    'SHOAL_DATA_DIR_UNUSABLE',
    `the ranges of ${serviceWords(service)} from ${from} to ${to} are not in ${where}: other nodes of the cluster have them`,
    {
      remedy:
        'Name the data directories of those nodes too, or use "shoalmq backup" and "shoalmq restore" while their cluster runs.',
    },
  );
}
