/**
 * Events tell other programs that clients connect, subscribe or lose messages. An mqtt thread publishes the events of its
 * clients on `$SYS` itself, and the main thread posts them to the webhook. The end of a stored session is reported by the
 * store that leads the sessions, and an overdue device by the main thread.
 *
 * | file | reports of a followed message (contract/deliveries.ts) |
 * | --- | --- |
 * | sent-messages.ts | in an mqtt thread: its acknowledgement, which is the only source of `delivered`, and its drops there |
 * | stored-messages.ts, expiries.ts | in a store: that a queue has taken it, or has lost it |
 * | store-reports.ts | the way from the stores to an mqtt thread, which publishes and records their events |
 */
import { DEFAULT_EVENT_NAMES } from '../../base/event-names.js';
import type { ClientEvent } from '../../contract/events.js';
import { feature } from '../../control/control.js';
import { StoreReports } from './store-reports.js';
import { CLIENT_EVENTS } from './thread-messages.js';

export const eventsFeature = feature({
  name: 'events',
  async start(context) {
    const { config, env, threads } = context;
    const stores = new StoreReports(context);
    const { webhook: settings, sys, names } = config.events;
    const { url } = settings;
    const webhook =
      url === undefined
        ? undefined
        : new (await import('./webhook.js')).Webhook({ ...settings, url }, env.log, threads.block);
    const publish = (events: readonly ClientEvent[]): void => {
      const [publisher] = sys && events.length > 0 ? threads.mqtt : [];
      if (publisher !== undefined) threads.send(publisher, CLIENT_EVENTS, events);
    };
    threads.onReport(CLIENT_EVENTS, (events, { role }) => {
      webhook?.add(events);
      if (role !== 'mqtt') publish(events);
    });
    // A subscriber chooses its events by topic, whereas a webhook's server may refuse a batch with an unknown event.
    const publishesAll = DEFAULT_EVENT_NAMES.every(name => names.includes(name));
    return {
      server: webhook?.server,
      /** Sends events that the main thread has produced. */
      report(events: readonly ClientEvent[]): void {
        const named = events.filter(({ event }) => names.some(name => name === event));
        if (named.length > 0) webhook?.add(named);
        publish(publishesAll ? events : named);
      },
      open: () => stores.setServing(true),
      reload: () => stores.configure(),
      stop: () => stores.setServing(false),
      close: () => webhook?.close(),
    };
  },
});
