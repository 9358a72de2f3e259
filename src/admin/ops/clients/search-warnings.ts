import { parseRange } from '../../../common/base/address.js';
import type { ClientFilter, SubscriptionFilter } from '../../../common/clients/clients.js';
import { quote } from '../../../common/clients/words.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import { list } from '../../control/finding.js';
import type { RequestContext } from './request-context.js';

/**
 * Returns the likely mistakes in a search that has found nothing, or undefined if it has none. They are no errors,
 * because a client id may contain any character, and a node may have been removed.
 */
export function searchWarnings(
  context: RequestContext,
  search: ClientFilter & SubscriptionFilter,
): string[] | undefined {
  const {
    prefix,
    contains,
    userContains,
    clientId,
    clientIds = [],
    users = [],
    node,
    address,
    filter,
  } = search;
  const warnings: string[] = [];
  const pattern = [prefix, contains, userContains, clientId, ...clientIds, ...users].find(text =>
    /[*?#%]/.test(text ?? ''),
  );
  if (pattern !== undefined)
    warnings.push(
      `Names are compared literally, so ${quote(pattern)} has no wildcard. Search for the beginning or a part of the name.`,
    );
  const nodes = [...new Set([...context.access.nodes().map(({ name }) => name), ...context.missing])].sort();
  if (node !== undefined && !nodes.includes(node))
    warnings.push(`No node is called ${quote(node)}. The nodes are ${list(nodes)}.`);
  if (address && parseRange(address) === undefined)
    warnings.push(`${quote(address)} is not one IP address, nor a range such as 10.0.0.0/8.`);
  const parsed = filter === undefined ? undefined : parseFilter(filter, PROTOCOL_TOPIC_LIMITS);
  if (parsed?.kind === 'invalid') warnings.push(`The filter ${parsed.why}.`);
  return warnings.length === 0 ? undefined : warnings;
}
