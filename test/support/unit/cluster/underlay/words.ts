import type { HostId, Message } from '../../../../../src/cluster/underlay/message.js';

/** Formats a message about a host, or returns undefined for other messages. `nameOf` labels a host id. */
export function newsWords(message: Message, nameOf: (id: HostId) => string): string | undefined {
  switch (message.kind) {
    case 'alive':
      return `alive ${nameOf(message.record.id)}@${message.record.incarnation}`;
    case 'suspect':
      return `suspect ${nameOf(message.id)}@${message.incarnation} by ${nameOf(message.by)}`;
    case 'gone':
      return `gone ${nameOf(message.id)}@${message.incarnation} ${message.reason} by ${nameOf(message.by)}`;
    case 'notice':
      return `notice ${nameOf(message.id)}@${message.incarnation} ${message.reason}`;
    case 'refused':
      return `refused: ${message.why}`;
    case 'conflict':
      return `conflict of ${message.why}, rank ${message.rank} ${message.owner}`.trim();
    default:
      return undefined;
  }
}
