import type { MessagePort } from 'node:worker_threads';
import type { Config } from '../../config/config.js';
import { type ClientEvent, wantedEvents } from '../../contract/events.js';
import type { InboxServiceOptions } from '../../inbox/service/service.js';
import { post } from './store-control.js';

/** Returns the function with which a store thread reports ended sessions, or undefined if that event is off. */
export function sessionEndReporter(
  { events, node }: Config,
  nowMs: () => number,
  port: MessagePort,
): InboxServiceOptions['onSessionEnded'] {
  if (!wantedEvents(events).has('session_ended')) return undefined;
  return ({ tenant, clientId, queueMessages }, reason) => {
    const event: ClientEvent = {
      event: 'session_ended',
      node: node.name,
      tenant,
      clientid: clientId,
      ts: Math.floor(nowMs()),
      reason,
      queued_messages: queueMessages,
    };
    post(port, { kind: 'events', events: [event] });
  };
}
