import { duration } from '../../../common/base/duration.js';
import { counted } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { clean, type Finding, note } from '../../control/finding.js';
import { shellWord } from '../monitor/queue-alarms.js';
import type { Lag, Readings } from './readings.js';
import { inTurns } from './table.js';

const BEHIND_MS = 60_000;
const FINDINGS_MAX = 5;
/** Every open dashboard asks for the findings every few seconds. */
const READING_MS_MAX = 5_000;
const NAME_LENGTH_MAX = 1_000;

/** Returns a note for each shared group whose oldest message is over a minute old, and whose backlog is not shrinking. */
export async function lagFindings(
  readings: Pick<Readings, 'readWithRates'>,
  isSuspended: (tenant: string) => boolean,
): Promise<Finding[]> {
  const isOld = ({ tenant, kind, oldestAgeMs = 0 }: Lag) =>
    kind === 'group' && oldestAgeMs > BEHIND_MS && !isSuspended(tenant);
  const { entries } = await readings.readWithRates(isOld, READING_MS_MAX);
  const behind = entries.map(({ lag }) => lag).filter(lag => isOld(lag) && lag.state === 'behind');
  const findings = inTurns(behind).slice(0, FINDINGS_MAX).map(findingOf);
  if (behind.length === findings.length) return findings;
  const more = `The backlog is also old and not shrinking in ${counted(behind.length - findings.length, 'further shared group')}.`;
  return [...findings, note(more, '"shoalmq lag --kind group" lists them.')];
}

function findingOf({ tenant, name, messages, oldestAgeMs, connectedMembers }: Lag): Finding {
  const shown = name.length > NAME_LENGTH_MAX ? `${name.slice(0, NAME_LENGTH_MAX)}…` : name;
  const isDefault = tenant === DEFAULT_TENANT;
  const target = shellWord(shown) + (isDefault ? '' : ` --tenant ${shellWord(tenant)}`);
  const state = `The shared group ${shown}${isDefault ? '' : ` of the tenant ${tenant}`} is ${duration(oldestAgeMs!)} behind with ${counted(messages, 'message')}`;
  // A new member of an ordered group takes no part of the backlog.
  const cure = name.startsWith('$oshare/') ? 'Speed up its members' : 'Add members, or speed them up';
  return connectedMembers === 0
    ? note(
        clean(`${state}, and no member is connected.`),
        clean(
          `Start its members. If the group is no longer needed, end it with "shoalmq lag end ${target}".`,
        ),
      )
    : note(
        clean(`${state}, and is not catching up.`),
        clean(`${cure}. "shoalmq lag show ${target}" lists the part of each.`),
      );
}
