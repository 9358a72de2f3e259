import type { Address } from '../../../cluster/underlay/message.js';
import { clean, type Finding, NAMES_MAX, nameOf, note, wrong } from '../../control/finding.js';
import type { NodeContact, NodeContacts } from './contacts.js';
import type { Reached } from './reach.js';
import { tcpText } from './reach.js';
import type { MemberRow, MembersReport } from './report.js';

/** Produces the doctor's findings about RPC between nodes, and relays the findings of other nodes. */

export interface DoctorInput {
  readonly report: MembersReport;
  readonly reached: ReadonlyMap<Address, Reached>;
  readonly contacts: NodeContacts;
}

/**
 * A host without services is reported only after this time, because its announcements arrive shortly after it joins.
 */
const GRACE_MS = 5_000;

/** The most findings of other nodes that one answer includes. */
const ELSEWHERE_MAX = 32;

/** Returns whether calls to a host fail although it announces services. The doctor probes the ports of such hosts. */
export function isUnreachable({ address, isDraining, isBroken, answer }: NodeContact): boolean {
  if (address === undefined || isDraining) return false;
  return answer === undefined ? isBroken : answer.kind !== 'ok';
}

/** Reports the hosts that are alive according to gossip but cannot be called. */
export function callFindings({ report, reached, contacts }: DoctorInput): Finding[] {
  return report.members
    .filter(({ isSelf, state }) => !isSelf && state === 'alive')
    .flatMap(member => {
      const contact = contacts.get(member.id);
      if (contact === undefined) return [];
      if (contact.address !== undefined)
        return isUnreachable(contact) ? [unreachable(member, contact, reached)] : [];
      return report.atMs - member.sinceMs > GRACE_MS ? [silent(member)] : [];
    });
}

function silent(member: MemberRow): Finding {
  return note(
    `${nameOf(member)} announces no services, so it cannot be called.`,
    'It runs an older version, or is shutting down. Otherwise look at its log.',
  );
}

function unreachable(
  member: MemberRow,
  contact: NodeContact,
  reached: ReadonlyMap<Address, Reached>,
): Finding {
  const tcp = reached.get(contact.address!);
  const { answer } = contact;
  const reason =
    answer === undefined || answer.kind === 'ok' ? '' : ` (${answer.kind}: ${clean(answer.detail)})`;
  const what = `Gossip reaches ${nameOf(member)}, but its RPC port ${clean(contact.address!)} does not answer${reason}. ${tcpText(tcp)}`;
  return wrong(what.trim(), unreachableRemedy(tcp));
}

function unreachableRemedy(tcp: Reached | undefined): string {
  if (tcp === 'refused')
    return 'Compare its rpc.host and rpc.port with the address: with cluster.advertise, RPC has to be reachable at the same host.';
  if (tcp === 'open')
    return 'Something listens there that does not answer calls: compare rpc.tls on both hosts, and look at its log and load.';
  return 'Let TCP through to that port from all hosts of the cluster, and check its rpc.host, rpc.port and cluster.advertise.';
}

/** Returns the findings of other nodes, without duplicates and without the findings in `own`. */
export function elsewhere({ report, contacts }: DoctorInput, own: readonly Finding[]): Finding[] {
  const known = new Set(own.map(({ what }) => keyOf(what)));
  const found = new Map<string, { readonly what: string; readonly names: string[] }>();
  for (const member of report.members) {
    const response = contacts.get(member.id)?.answer;
    if (member.isSelf || response?.kind !== 'ok') continue;
    for (const what of response.value.findings) {
      const key = keyOf(what);
      if (known.has(key)) continue;
      found.getOrInsert(key, { what, names: [] }).names.push(clean(member.name));
    }
  }
  return [...found.values()].slice(0, ELSEWHERE_MAX).map(({ what, names }) => {
    const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : '';
    const who = names.slice(0, NAMES_MAX).join(', ') + more;
    return wrong(
      `Seen from ${who}: ${clean(what)}`,
      `"shoalmq cluster doctor" on ${names[0]} says what to do.`,
    );
  });
}

/** Reduces a finding to a key for deduplication by dropping times, counts and details, which vary between hosts. */
function keyOf(what: string): string {
  return what.split(/\.(?: |$)| \([a-z-]+: /, 1)[0]!.replace(/\d+ (s|min|h|in all)\b/g, '');
}
