import type { Clock } from '../../../common/base/env.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { rulesOf } from '../../../storage/kv/balance/rules-entry.js';
import { CALL_KIND } from '../../../storage/kv/client/client.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { encodeDelete, encodeGet, mapKey, mapKeyError } from '../../../storage/kv/map/map-codec.js';
import type { Finding } from '../../control/finding.js';
import { call, type MapAccess } from './map-access.js';
import { type RangeRow, rangesReport, serviceWords } from './ranges.js';
import type { KvSource } from './ranges-commands.js';
import { kvFindings, type Probe } from './ranges-doctor.js';

/** The most ranges of the map that the doctor probes. */
const PROBES_MAX = 16;
/** A range that does not answer a probe within this time is reported as not accepting writes. */
const PROBE_MS_MAX = 4_000;

/** Returns the findings about the stores of all groups. If `isThorough`, it sends test writes, which may take seconds. */
export async function examineGroups(
  groups: ReadonlyMap<string, KvSource>,
  clock: Pick<Clock, 'monotonicMs' | 'wallMs'>,
  isThorough: boolean,
): Promise<Finding[]> {
  const lists = [...groups].map(async ([group, kv]) =>
    (await examineKv(kv, clock, isThorough)).map(finding => findingOfGroup(group, finding)),
  );
  return (await Promise.all(lists)).flat();
}

/** Labels a finding with its store group, so that the reader does not apply it to another group. */
function findingOfGroup(group: string, finding: Finding): Finding {
  if (group === '') return finding;
  const remedy = `${finding.remedy} Give "shoalmq kv" commands --group ${group}.`;
  return { ...finding, what: `Group ${group}: ${finding.what}`, remedy };
}

export async function examineKv(
  kv: KvSource,
  clock: Pick<Clock, 'monotonicMs' | 'wallMs'>,
  isThorough = true,
): Promise<Finding[]> {
  const { access, statuses } = kv;
  // Without a cluster, the node's own log already reports every storage problem.
  if (access === undefined) return [];
  const { ranges } = rangesReport(statuses.view());
  const map = serviceWords(SERVICE.MAP);
  const tried = ranges.filter(({ service }) => service === map).slice(0, isThorough ? PROBES_MAX : 0);
  const probes = await Promise.all(tried.map(row => probe(access, row, clock)));
  const { overrides } = statuses;
  return kvFindings({
    view: statuses.view(),
    rules: rulesOf(overrides),
    stopped: overrides.stopped,
    bootstrapped: kv.bootstrappedServices,
    nowMs: clock.monotonicMs(),
    probes,
  });
}

/**
 * Probes a range with a real write that changes nothing: a conditional delete with a revision that no key has. A range
 * that was never written to gets a read instead, because a duplicate key space is removed automatically only while it
 * is empty.
 */
async function probe(
  access: MapAccess,
  { id, start, pristine }: RangeRow,
  clock: Pick<Clock, 'monotonicMs' | 'wallMs'>,
): Promise<Probe> {
  const key = `${readUtf8(Buffer.from(start, 'hex'), 1)}\u0001`;
  const beganMs = clock.monotonicMs();
  if (mapKeyError(key) !== undefined) return { range: id, why: undefined, tookMs: 0 };
  const end = pristine
    ? await call(access, CALL_KIND.QUERY, mapKey(key), encodeGet(key), PROBE_MS_MAX)
    : await call(
        access,
        CALL_KIND.MUTATE,
        mapKey(key),
        encodeDelete({ key, nowMs: clock.wallMs(), expected: Number.MAX_SAFE_INTEGER }),
        PROBE_MS_MAX,
      );
  const hasResponded = end.kind === 'answer';
  const reason = hasResponded ? undefined : `a test write got no answer within ${PROBE_MS_MAX / 1_000} s`;
  return { range: id, why: reason, tookMs: clock.monotonicMs() - beganMs };
}
