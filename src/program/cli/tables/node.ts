import { clean } from '../../../admin/control/finding.js';
import type { NodeRow, RebalanceReport } from '../../../admin/ops/maintenance/commands.js';
import { lagWords } from '../../../admin/ops/storage/lag-words.js';
import { counted } from '../../../common/clients/words.js';
import { MOVES_VOTES } from '../../../storage/kv/balance/departure.js';

/** Formats the progress and the results of `shoalmq node drain` and `shoalmq node rebalance`. */

/** Describes the work that remains in a drain. */
export function drainingText(row: NodeRow): string {
  const name = clean(row.name);
  if (row.phase === 'announced')
    return `${name}: /readyz fails from now on; its ${counted(row.clients, 'client')} will go in a moment`;
  if (row.phase === 'clients') return `${name}: ${counted(row.clients, 'client')} to be sent to other nodes`;
  const left = `${counted(row.leads, 'range')} to be led by others, ${counted(row.votes, 'vote')} to move`;
  return [`${name}: no clients; ${left}`, ...(row.lags ?? []).map(lagWords)].join('\n');
}

/** Explains that a drain for permanent removal cannot finish because a balancer is stopped. */
export function heldText(row: NodeRow): string {
  return `${clean(row.name)} still has ${counted(row.votesHeld, 'vote')}: an operator has stopped the balancer that moves them. Start it with "shoalmq kv balancers start ${MOVES_VOTES}", then give this command again`;
}

/** Reports that a node is drained, and warns of the consequences of stopping it. */
export function drainedText(row: NodeRow, isForGood: boolean): string {
  const lines = [
    `${clean(row.name)} is drained and may be stopped${isForGood ? ' for good' : ''}.`,
    row.votesKept === 0
      ? ''
      : `No other node can take ${row.votesKept === 1 ? 'a vote' : `${row.votesKept} votes`} that it has: start it again before another one goes.`,
    row.votesHeld > 0
      ? `${counted(row.votesHeld, 'vote')} stayed with it, because an operator has stopped the balancer ${MOVES_VOTES}: start the node again before another one goes.`
      : '',
    row.missedBy.length === 0
      ? ''
      : `WHILE IT IS DOWN, ranges of ${row.missedBy.join(', ')} can be neither read nor written.`,
    ...(row.lags ?? []).map(lagWords),
  ];
  return lines.filter(line => line !== '').join('\n');
}

export function givingText({ share, giving }: RebalanceReport): string {
  if (giving.length === 0) return `no node has more than its share, which is ${counted(share, 'client')}`;
  const each = giving.map(({ name, clients, away }) => `${clean(name)} gives ${away} of ${clients}`);
  return `a share is ${counted(share, 'client')}: ${each.join(', ')}`;
}

export function spreadText(nodes: readonly NodeRow[]): string {
  return nodes.map(({ name, clients }) => `${clean(name)}: ${counted(clients, 'client')}`).join('\n');
}
