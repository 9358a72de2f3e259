import { isTooOld, TOO_OLD_REMEDY } from '../../../common/contract/host-ports.js';
import type { LinkHealth } from '../../control/cluster.js';
import { clean, type Finding, list, since, wrong } from '../../control/finding.js';
import type { MembersReport } from './report.js';

/** Younger problems are not reported, because a restarted thread or a new node needs this long to connect. */
const GRACE_MS = 4_000;

interface DoctorInput {
  readonly report: MembersReport;
}

/** Reports each host that local threads cannot reach. Its clients miss the messages that are published here. */
export function linkFindings({ report, links }: DoctorInput & Pick<LinkHealth, 'links'>): Finding[] {
  const lasting = links.filter(({ sinceMs }) => report.atMs - sinceMs >= GRACE_MS);
  const byHost = Map.groupBy(lasting, ({ host }) => host);
  return [...byHost].map(([host, broken]) => {
    const sinceMs = Math.min(...broken.map(link => link.sinceMs));
    const whys = [...new Set(broken.map(({ why }) => clean(why)).filter(reason => reason !== ''))];
    const threads = list(broken.map(({ from }) => from));
    return wrong(
      `Messages for clients of ${clean(host)} do not leave this node${since(sinceMs, report.atMs)}: ${threads} cannot connect to it${whys.length > 0 ? ` (${list(whys)})` : ''}.`,
      'Nodes exchange messages on separate TCP ports, from 4802 up: open them in the firewall between the two nodes. Both need the same cluster.key, and certificates from the same authority.',
    );
  });
}

/** Reports the nodes that delay the subscriptions of this node's clients. */
export function lateFindings({ report, laggards }: DoctorInput & Pick<LinkHealth, 'laggards'>): Finding[] {
  return laggards
    .filter(({ isWaitedFor, sinceMs }) => isWaitedFor || report.atMs - sinceMs >= GRACE_MS)
    .map(({ host, sinceMs, isWaitedFor }) =>
      wrong(
        `${isWaitedFor ? `SUBACKs wait for ${clean(host)}, which` : clean(host)} has not confirmed new subscriptions${since(sinceMs, report.atMs)}.`,
        'It is overloaded or cut off: look at its CPU, and whether its TCP ports from 4802 up can be reached. SUBACKs wait for five seconds at most.',
      ),
    );
}

/** Reports the nodes whose releases cannot run beside this one. */
export function oldReleaseFindings({ report }: DoctorInput): Finding[] {
  const names = report.members.filter(isTooOld).map(({ name }) => clean(name));
  if (names.length === 0) return [];
  return [
    wrong(
      `These nodes run a release that is too old, and exchange no messages with this one: ${list(names)}.`,
      TOO_OLD_REMEDY,
    ),
  ];
}
