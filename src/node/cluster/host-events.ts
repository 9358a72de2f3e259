import type { Log } from '../../base/env.js';
import type { HostRecord } from '../../underlay/message.js';
import type { HostEvent } from '../../underlay/underlay.js';

/** Says in plain words what has happened to a host of the cluster; `hosts` are all that are known. */
export function logHostEvent(
  log: Log,
  event: HostEvent,
  hosts: readonly { readonly record: HostRecord }[],
): void {
  if (event.kind === 'self-evicted') {
    const by = hosts.find(({ record }) => record.id === event.by)?.record.name;
    log.error(
      { by, id: event.by },
      'this node was evicted from the cluster: it sent its clients away and serves whoever comes back, without the other nodes; restart it to come back',
    );
    return;
  }
  const { id, name, address, version } = event.host;
  const host = { host: name, address, id, version };
  if (event.kind === 'joined') log.info(host, 'a host is in the cluster');
  else if (event.kind === 'updated') log.debug(host, 'a host has news of itself');
  else if (event.kind === 'suspected') log.debug(host, 'a host does not answer and is suspected');
  else if (event.kind === 'trusted') log.debug(host, 'a suspected host is well');
  else if (event.reason === 'failed')
    log.warn(host, 'a host is lost: it does not answer any more; it is looked for');
  else log.info(host, GONE_WORDS[event.reason]);
}

const GONE_WORDS = {
  left: 'a host has left the cluster',
  replaced: 'a host is gone: another process lives at its address',
  evicted: 'a host was evicted by an operator; it stays out until its process starts again',
} as const;
