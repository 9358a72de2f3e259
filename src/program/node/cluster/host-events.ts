import type { HostRecord } from '../../../cluster/underlay/message.js';
import type { HostEvent } from '../../../cluster/underlay/underlay.js';
import type { Log } from '../../../common/base/env.js';

/** Logs a membership event. `hosts` lists all known hosts. */
export function logHostEvent(
  log: Log,
  event: HostEvent,
  hosts: readonly { readonly record: HostRecord }[],
): void {
  if (event.kind === 'self-evicted') {
    const by = hosts.find(({ record }) => record.id === event.by)?.record.name;
    log.error(
      { by, id: event.by },
      'this node was evicted from the cluster: it disconnected its clients and now serves alone; restart it to rejoin',
    );
    return;
  }
  const { id, name, address, version } = event.host;
  const host = { host: name, address, id, version };
  if (event.kind === 'joined') log.info(host, 'a host is in the cluster');
  else if (event.kind === 'updated') log.debug(host, 'a host has updated its record');
  else if (event.kind === 'suspected') log.debug(host, 'a host does not answer and is suspected');
  else if (event.kind === 'trusted') log.debug(host, 'a suspected host answers again');
  else if (event.reason === 'failed')
    log.warn(host, 'a host is lost: it does not answer any more; it is looked for');
  else log.info(host, GONE_MESSAGES[event.reason]);
}

const GONE_MESSAGES = {
  left: 'a host has left the cluster',
  replaced: 'a host is gone: another process lives at its address',
  evicted: 'a host was evicted by an operator; it stays out until its process starts again',
} as const;
