import type { Log } from '../../base/env.js';
import type { CounterBlock } from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';
import type { Config } from '../../config/config.js';
import type { EventBatch } from '../../contract/events.js';
import type { Thread } from '../../node/threads/threads.js';
import type { Webhook } from './webhook.js';

/** Passes the events of worker threads to the webhook, and those of the stores also to an mqtt thread, for `$SYS`. */
export class EventRelay implements Closable {
  private readonly settings: Config['events'];
  private readonly mqtt: () => readonly Thread[];
  private webhook: Webhook | undefined;

  constructor(settings: Config['events'], mqtt: () => readonly Thread[]) {
    this.settings = settings;
    this.mqtt = mqtt;
  }

  async open(log: Log, counters: CounterBlock): Promise<void> {
    const { url } = this.settings.webhook;
    if (url === undefined) return;
    const { Webhook } = await import('./webhook.js');
    this.webhook = new Webhook({ ...this.settings.webhook, url }, log, counters);
  }

  onBatch({ role }: Thread, batch: EventBatch): void {
    this.webhook?.add(batch.events);
    if (role !== 'mqtt' && this.settings.sys) this.mqtt()[0]?.send(batch);
  }

  async close(): Promise<void> {
    await this.webhook?.close();
  }
}
