import type { Config } from '../../config/config.js';
import { type ClientEvent, wantedEvents } from '../../contract/events.js';
import type { MainThread } from '../../control/worker.js';
import type { InboxServiceOptions } from '../../inbox/service/service.js';
import { CLIENT_EVENTS } from './thread-messages.js';

/** Returns the function with which a store thread reports ended sessions, or undefined if that event is off. */
export function sessionEndReporter(
  { events, node }: Config,
  dateMs: () => number,
  main: MainThread,
): InboxServiceOptions['onSessionEnded'] {
  if (!wantedEvents(events).has('session_ended')) return undefined;
  return ({ tenant, clientId, queueMessages }, reason) => {
    const event: ClientEvent = {
      event: 'session_ended',
      node: node.name,
      tenant,
      clientid: clientId,
      ts: dateMs(),
      reason,
      queued_messages: queueMessages,
    };
    main.report(CLIENT_EVENTS, [event]);
  };
}
