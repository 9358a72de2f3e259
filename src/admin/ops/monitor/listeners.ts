import type { Config } from '../../../broker/config/config.js';
import { authOf, isAuthenticated } from '../../../broker/config/listeners.js';
import { listenerCounts } from '../../../broker/mqtt/connection/listener-slots.js';
import type { BoundListener } from '../../control/control.js';

/** Describes an open listener for the route of the figures. It names the kinds of its sources, and none of their secrets. */
export function describeListener(config: Config, { name, kind, host, port, memory }: BoundListener) {
  const settings = config.listeners[name];
  // A reload has removed the listener, which is about to close.
  if (settings === undefined) return { name, kind, port };
  const auth = authOf(config, { ...settings, name });
  const { open, refused } = listenerCounts(memory);
  const sources = (links: readonly { kind: string }[], file: string | false, section: string) =>
    [
      file,
      ...links.map(link => link.kind),
      auth.plugin !== undefined && section === 'auth' && 'plugin',
    ].filter(source => source !== false);
  return {
    name,
    kind,
    port,
    path: 'path' in settings ? settings.path : undefined,
    details: {
      host: 'socketFile' in settings ? settings.socketFile : host,
      tenant: settings.tenant,
      connections: open,
      connectionsMax: settings.connectionsMax,
      refused,
      logins: sources(auth.login, auth.passwordFile !== undefined && 'passwordFile', auth.loginSection),
      rights: sources(auth.rights, auth.aclFile !== undefined && 'aclFile', auth.rightsSection),
      anonymous: auth.anonymous ?? !isAuthenticated(auth),
    },
  };
}
