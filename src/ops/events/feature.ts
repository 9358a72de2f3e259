/**
 * Events tell other programs that clients connect, subscribe or lose messages. An mqtt thread publishes the events of its
 * clients on `$SYS` itself, and the main thread posts them to the webhook. The end of a stored session is reported by the
 * store that leads the sessions.
 */
import { feature } from '../../control/control.js';
import { CLIENT_EVENTS } from './thread-messages.js';

export const eventsFeature = feature({
  name: 'events',
  async start({ config, env, threads }) {
    const { webhook: settings, sys } = config.events;
    const { url } = settings;
    const webhook =
      url === undefined
        ? undefined
        : new (await import('./webhook.js')).Webhook({ ...settings, url }, env.log, threads.block);
    threads.onReport(CLIENT_EVENTS, (events, { role }) => {
      webhook?.add(events);
      const [publisher] = role !== 'mqtt' && sys ? threads.mqtt : [];
      if (publisher !== undefined) threads.send(publisher, CLIENT_EVENTS, events);
    });
    return { server: webhook?.server, close: () => webhook?.close() };
  },
});
