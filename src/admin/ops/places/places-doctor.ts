import { clean, type Finding, list, note, wrong } from '../../control/finding.js';
import { groupWords, type PlacesReport } from './places.js';

/** Reports problems of store groups and their tenants. `hindrance` returns why some node cannot use a group. */
export function placeFindings(
  { groups, places }: PlacesReport,
  hindrance: (group: string) => string | undefined,
): Finding[] {
  const findings = groups.flatMap(group => {
    const reason = hindrance(group);
    return reason === undefined
      ? []
      : [wrong(`${reason}.`, 'Restart those nodes with the same storage.groups.')];
  });
  const strays = places.filter(({ group, to = group }) => to !== '' && !groups.includes(to));
  if (strays.length > 0)
    findings.push(
      wrong(
        `This node refuses tenants whose group it does not have: ${list(strays.map(({ tenant, group, to = group }) => clean(`${tenant} (${to})`)))}.`,
        'Add the group to storage.groups and restart the node. Before you remove a group, place its tenants elsewhere.',
      ),
    );
  const moving = places.flatMap(({ tenant, to }) =>
    to === undefined ? [] : [clean(`${tenant} (to ${groupWords(to)})`)],
  );
  if (moving.length > 0)
    findings.push(
      note(
        `Nothing can be stored for tenants that are being moved: ${list(moving)}.`,
        '"shoalmq traffic places" shows the progress. A move needs a majority of the stores of both groups.',
      ),
    );
  return findings;
}
