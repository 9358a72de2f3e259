import { isWithoutLinks } from '../contract/host-ports.js';
import { clean, type Finding, list, note, since, wrong } from './finding.js';
import type { MembersReport } from './members.js';

/** A thread of this node that does not reach another node, which the underlay sees. */
export interface BrokenLink {
  /** The thread, by its name in the log. */
  readonly from: string;
  /** The other node's name. */
  readonly host: string;
  /** Wall clock, milliseconds. */
  readonly sinceMs: number;
  /** In the words of the system; '' when no connection was tried yet. */
  readonly why: string;
}

/** A thread that starts again, or a node that has just come, is reached within this time. */
const GRACE_MS = 4_000;

/** Another node that has not confirmed subscriptions of this one. */
export interface LateHost {
  readonly host: string;
  /** Wall clock, milliseconds: since it confirmed something last. */
  readonly sinceMs: number;
  /** SUBACKs wait for it now. */
  readonly isWaitedFor: boolean;
}

/** How this node stands with those that its threads speak with. */
export interface LinkHealth {
  readonly links: readonly BrokenLink[];
  readonly laggards: readonly LateHost[];
}

interface Patient {
  readonly report: MembersReport;
}

/** One finding for each host that threads of this node do not reach: its clients miss messages of this node's clients. */
export function linkFindings({ report, links }: Patient & Pick<Reaching, 'links'>): Finding[] {
  const byHost = new Map<string, BrokenLink[]>();
  for (const link of links) {
    if (report.atMs - link.sinceMs < GRACE_MS) continue;
    const others = byHost.get(link.host);
    if (others === undefined) byHost.set(link.host, [link]);
    else others.push(link);
  }
  return [...byHost].map(([host, broken]) => {
    const sinceMs = Math.min(...broken.map(link => link.sinceMs));
    const whys = [...new Set(broken.map(({ why }) => clean(why)).filter(why => why !== ''))];
    const threads = list(broken.map(({ from }) => from));
    return wrong(
      `Messages for clients of ${clean(host)} do not leave this node${since(sinceMs, report.atMs)}: ${threads} cannot connect to it${whys.length > 0 ? ` (${list(whys)})` : ''}.`,
      'Nodes send each other messages by TCP ports of their own, from 4802 up: open them in the firewall between the two. Both need the same cluster.key, and certificates of one authority.',
    );
  });
}

/** Who holds up subscriptions of this node's clients. */
export function lateFindings({ report, laggards }: Patient & Pick<Reaching, 'laggards'>): Finding[] {
  return laggards
    .filter(({ isWaitedFor, sinceMs }) => isWaitedFor || report.atMs - sinceMs >= GRACE_MS)
    .map(({ host, sinceMs, isWaitedFor }) =>
      wrong(
        `${isWaitedFor ? `SUBACKs wait for ${clean(host)}, which` : clean(host)} has not confirmed new subscriptions${since(sinceMs, report.atMs)}.`,
        'It is overloaded or cut off: look at its CPU, and whether its TCP ports from 4802 up can be reached. SUBACKs wait for five seconds at most.',
      ),
    );
}

/** Nodes of the release whose clusters passed no messages on. */
export function formerFindings({ report }: Patient): Finding[] {
  const former = report.members.filter(
    ({ agents, sinceMs }) => isWithoutLinks(agents) && report.atMs - sinceMs >= GRACE_MS,
  );
  if (former.length === 0) return [];
  const names = list(former.map(({ name }) => clean(name)));
  const words =
    former.length === 1
      ? 'runs an older release of ShoalMQ. It is'
      : 'run an older release of ShoalMQ. Each is';
  return [
    note(
      `${names} ${words} a broker for itself within the cluster, with its own sessions and retained messages.`,
      'Upgrade one after another, on the data directories that they have: what they have stored becomes the cluster’s.',
    ),
  ];
}
