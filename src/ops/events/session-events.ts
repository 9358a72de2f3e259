import type { ClientEvent } from '../../contract/events.js';
import type { MainThread } from '../../control/worker.js';
import type { InboxServiceOptions } from '../../inbox/service/service.js';
import { CLIENT_EVENTS } from './thread-messages.js';

/** Returns the function with which a store thread reports ended sessions. */
export function sessionEndReporter(
  node: string,
  dateMs: () => number,
  main: MainThread,
): NonNullable<InboxServiceOptions['onSessionEnded']> {
  return ({ tenant, clientId, queueMessages }, reason) => {
    const event: ClientEvent = {
      event: 'session_ended',
      node,
      tenant,
      clientid: clientId,
      ts: dateMs(),
      reason,
      queued_messages: queueMessages,
    };
    main.report(CLIENT_EVENTS, [event]);
  };
}
