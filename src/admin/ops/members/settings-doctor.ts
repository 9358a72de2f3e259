import { TIME_SCALE_VARIABLE } from '../../../common/base/io/time-scale.js';
import { clean, type Finding, list, NAMES_MAX, note, wrong } from '../../control/finding.js';
import type { DoctorInput } from './calls-doctor.js';

/** The names of the nodes that have each value of one setting. */
type Values = Map<string, string[]>;

/**
 * Reports the settings in which nodes differ, because a client is then treated differently on each node. A setting is
 * compared among the nodes that report it.
 */
export function settingFindings({ report, contacts }: Omit<DoctorInput, 'reached'>): Finding[] {
  const byKey = new Map<string, Values>();
  for (const { id, name } of report.members) {
    const response = contacts.get(id)?.answer;
    for (const { key, value } of response?.kind === 'ok' ? response.value.settings : []) {
      byKey.getOrInsert(key, new Map()).getOrInsert(value, []).push(name);
    }
  }
  const differing = [...byKey].filter(([, values]) => values.size > 1);
  const access = differing.filter(([key]) => key.startsWith('auth.'));
  const limits = differing.filter(([key]) => key.startsWith('limits.'));
  const timings = differing.filter(([key]) => key === TIME_SCALE_VARIABLE);
  const found: Finding[] = [];
  if (timings.length > 0)
    found.push(
      wrong(
        `The nodes have different timings: ${describe(timings)}. Two of them may take themselves for the leader of a range, and serve stale data.`,
        `Remove ${TIME_SCALE_VARIABLE} from the environment of every node, and restart those that had it. It is meant for tests.`,
      ),
    );
  if (access.length > 0)
    found.push(
      wrong(
        `The nodes control access differently: ${describe(access)}.`,
        'A client that one node refuses may be admitted by another. Give all nodes the same settings and copies of the same files; a changed file is read within two seconds.',
      ),
    );
  if (limits.length > 0)
    found.push(
      note(
        `The nodes have different limits: ${describe(limits)}.`,
        'What a client may do depends on the node that it reaches. This is normal while a change is rolled out. Otherwise give all nodes the same values.',
      ),
    );
  return found;
}

function describe(settings: readonly (readonly [string, Values])[]): string {
  const words = settings.slice(0, NAMES_MAX).map(([key, values]) => {
    const variants = [...values].slice(0, NAMES_MAX).map(([value, names]) => `${value} on ${list(names)}`);
    return `${key} is ${variants.join(' and ')}`;
  });
  const more = settings.length - words.length;
  return clean([...words, ...(more > 0 ? [`${more} more differ`] : [])].join('; '));
}
