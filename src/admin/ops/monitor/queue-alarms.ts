/** Phrases the alarms `backlogs`, which comes before a queue loses messages, and `full-queues`, which comes afterwards. */
import { duration } from '../../../common/base/duration.js';
import { counted, quote } from '../../../common/clients/words.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import type { FillingQueue, FullQueue } from '../../../common/contract/events.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { clean } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';

export function fullQueuesProblem(queues: readonly FullQueue[]): Problem {
  const names = queues.map(({ tenant, clientId }) => `${quote(clientId)} of the tenant ${tenant}`);
  const remedies = new Set(queues.map(({ remedy }) => `, or ${remedy}`));
  const latest = names.length === 0 ? '' : ` The latest: ${names.join(', ')}.`;
  const failing = queues.filter(({ failsPublishers }) => failsPublishers);
  const refusals =
    failing.length === 0
      ? ''
      : ` MQTT 5 publishers are refused because of ${failing.map(({ clientId }) => quote(clientId)).join(', ')}.`;
  const offline = queues.filter(({ failsPublishers, isAbandoned }) => failsPublishers || isAbandoned);
  const ending =
    offline.length === 0
      ? ''
      : ` If a session is no longer needed, end it with ${offline.map(endCommandOf).join(' or ')}.`;
  return {
    what: clean(`Sessions with full queues have lost messages within the last minute.${latest}${refusals}`),
    remedy: clean(
      `Find them with "shoalmq clients list --largest-queues", and let them read faster${[...remedies].join('')}.${ending}`,
    ),
  };
}

function endCommandOf({ tenant, clientId }: FullQueue): string {
  const separator = clientId.startsWith('-') ? '-- ' : '';
  return `"shoalmq clients kick --end-session --tenant ${shellWord(tenant)} ${separator}${shellWord(clientId)}"`;
}

/** A client chooses its id, and the operator will paste it into a shell. */
export function shellWord(text: string): string {
  return /^[\w./:-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`;
}

export function backlogsProblem(queues: readonly FillingQueue[]): Problem | undefined {
  if (queues.length === 0) return undefined;
  return {
    what: clean(queues.map(describe).join(' ')),
    remedy: [...new Set(queues.map(remedyOf))].join(' '),
  };
}

function describe({ tenant, clientId, messages, leftMs, waitsWhenFull }: FillingQueue): string {
  const holding = `The ${wordsFor(clientId).title} of the tenant ${tenant} holds ${counted(messages, 'message')}`;
  if (leftMs === 0) return `${holding} and is full, so its publishers wait.`;
  return `${holding}, and will ${waitsWhenFull ? 'make its publishers wait' : 'begin to lose messages'} in about ${duration(leftMs)}.`;
}

function remedyOf({ clientId, remedy }: FillingQueue): string {
  return `${wordsFor(clientId).cure}, or ${remedy}.`;
}

function wordsFor(clientId: string): Record<'title' | 'cure', string> {
  if (clientId.startsWith(QUEUE_ID_PREFIX))
    return {
      title: `queue ${clientId.slice(QUEUE_ID_PREFIX.length)}`,
      cure: 'Start more workers',
    };
  if (clientId.startsWith(BRIDGE_ID_PREFIX))
    return {
      title: `bridge ${clientId.slice(BRIDGE_ID_PREFIX.length)}`,
      cure: 'Repair or speed up the target',
    };
  return {
    title: `session ${quote(clientId)}`,
    cure: 'Let the client connect and read',
  };
}
