import type { ClientEvent } from '../../../common/contract/events.js';
import type { InboxServiceOptions } from '../../../storage/inbox/service/service.js';
import type { MainThread } from '../../control/worker.js';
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
