/**
 * Events tell other programs that clients connect, subscribe or lose messages. An mqtt thread publishes the events of its
 * clients on `$SYS` itself, and the main thread posts them to the webhook. The end of a stored session is reported by the
 * store that leads the sessions, and an overdue device by the main thread.
 *
 * | file | reports of a followed message (contract/deliveries.ts) |
 * | --- | --- |
 * | sent-messages.ts, in-flight.ts | in an mqtt thread: its acknowledgement, which is the only source of `delivered`, and its drops there |
 * | stored-messages.ts, expiries.ts | in a store: that a queue has taken it, or has lost it |
 * | store-reports.ts | the way from the stores to an mqtt thread, which publishes and records their events |
 */
import type { ClientEvent } from '../../../common/contract/events.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { StoreReports } from './store-reports.js';
import { CLIENT_EVENTS } from './thread-messages.js';
import { Webhook } from './webhook.js';

export const eventsFeature = feature({ name: 'events', start: context => new Events(context) });

export class Events implements Hooks {
  webhook: Webhook | undefined;
  private readonly context: FeatureContext;
  private readonly stores: StoreReports;
  /** The last attempt of a webhook that a reload has removed. */
  private removal: Promise<void> | undefined;

  constructor(context: FeatureContext) {
    this.context = context;
    this.stores = new StoreReports(context);
    this.configureWebhook();
    context.threads.onReport(CLIENT_EVENTS, (events, { role }) => {
      this.webhook?.add(events);
      if (role !== 'mqtt') this.publish(events);
    });
  }

  /** Sends events that the main thread has produced. */
  readonly report = (events: readonly ClientEvent[]): void => {
    const { names } = this.context.config.events;
    const named = events.filter(({ event }) => names.some(name => name === event));
    if (named.length > 0) this.webhook?.add(named);
    this.publish(named);
  };

  open(): void {
    this.stores.setServing(true);
  }

  reload(): void {
    this.stores.configure();
    this.configureWebhook();
  }

  stop(): void {
    this.stores.setServing(false);
  }

  async close(): Promise<void> {
    await Promise.all([this.removal, this.webhook?.close()]);
  }

  private configureWebhook(): void {
    const { config, env, threads } = this.context;
    const { url, ...settings } = config.events.webhook;
    if (url === undefined) {
      this.removal = this.webhook?.close('its URL is removed') ?? this.removal;
      this.webhook = undefined;
    } else if (this.webhook === undefined)
      this.webhook = new Webhook({ ...settings, url }, env.log, threads.block);
    else this.webhook.configure({ ...settings, url });
  }

  private publish(events: readonly ClientEvent[]): void {
    const { config, threads } = this.context;
    const [publisher] = config.events.sys && events.length > 0 ? threads.mqtt : [];
    if (publisher !== undefined) threads.send(publisher, CLIENT_EVENTS, events);
  }
}
