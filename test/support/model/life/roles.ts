/** The four kinds of client. */
import type { IPublishPacket } from 'mqtt-packet';
import { matches } from '../../e2e/client/match.js';
import { Client, PROPERTIES, type Will } from './client.js';
import { type Arrival, type Connection, messageOf, type Receiver } from './history.js';
import {
  type DeviceProfile,
  type PanelProfile,
  type PublisherProfile,
  SMALL_TENANT,
  type SubscriberProfile,
} from './plan.js';

/** A publisher stays below the broker's Receive Maximum. */
const INFLIGHT_MAX = 1000;
/** A publisher that retains goes on to a new topic after this many messages, so that later ones hide no wrong value. */
const MESSAGES_PER_TOPIC = 8;
const SUBSCRIPTION_ID = 77;
const PANEL_ACTS = [
  'command',
  'command',
  'command',
  'command',
  'note',
  'die',
  'die',
  'leave',
  'reconnect',
  'take over',
] as const;

/** Publishes a stream of messages below `data`. */
export class Publisher extends Client<PublisherProfile> {
  private count = 0;

  protected get will(): Will {
    return { topic: `will/${this.profile.id}`, qos: 1, retain: false, delaySeconds: 0 };
  }

  publishNext(): void {
    if (!this.isReady || this.inflight.size >= INFLIGHT_MAX) return;
    const { id, qos, retains, habit } = this.profile;
    const { random } = this.context;
    // Resent messages must get their answers at some time.
    if (habit === 'brief' && this.inflight.size > 0) return;
    this.publish(
      `data/${id}/${retains ? Math.floor(this.count++ / MESSAGES_PER_TOPIC) : 0}`,
      'value',
      qos,
      retains,
    );
    if (habit === 'brief') this.disconnect(random.between(20, 100));
    if (habit !== 'roaming' || !random.chance(0.1)) return;
    this.roam();
    if (random.chance(0.5)) this.hangUp();
    else this.takeOver();
  }
}

/** Has the retained will "offline", and retains "online" on the same topic. */
export class Device extends Client<DeviceProfile> {
  protected get will(): Will {
    const { id, willQos, willDelaySeconds } = this.profile;
    return { topic: `status/${id}`, qos: willQos, retain: true, delaySeconds: willDelaySeconds };
  }

  protected override onConnected(): void {
    this.announce();
  }

  /** A clean session with an assigned id has a new id on each connection. */
  get changesId(): boolean {
    return this.profile.hasAssignedId === true && !this.profile.isPersistent;
  }

  announce(): void {
    if (this.isReady)
      this.link!.connection.online = this.publish(this.will.topic, 'online', this.profile.qos, true);
  }

  retainReadings(count: number): void {
    if (!this.isReady || this.profile.tenant === SMALL_TENANT) return;
    for (let at = 0; at < count; at++) this.publish(`reading/${this.profile.id}`, 'value', 1, true);
  }
}

/** Shares its topic with other panels, as if the loss of any of them had to stop a pump. */
export class Panel extends Client<PanelProfile> {
  protected get will(): Will | undefined {
    const { topic, will, willQos, willDelaySeconds } = this.profile;
    if (will === 'none') return undefined;
    return { topic, qos: willQos, retain: will === 'retained', delaySeconds: willDelaySeconds };
  }

  act(): void {
    if (!this.isReady) return;
    const { topic, qos } = this.profile;
    const act = this.context.random.pick(PANEL_ACTS);
    if (act === 'command' || act === 'note') return void this.publish(topic, act, qos, act === 'command');
    this.roam();
    if (act === 'take over') {
      this.join();
      return this.takeOver();
    }
    if (act !== 'reconnect') this.stayAway();
    if (act === 'leave') this.disconnect(0);
    else this.hangUp();
  }
}

/** Subscribes once for each session, so a persistent subscriber depends on its stored subscriptions. */
export class Subscriber extends Client<SubscriberProfile> implements Receiver {
  readonly roots = this.profile.tenant === SMALL_TENANT ? ['data'] : ['data', 'status', 'will', 'shared'];
  readonly arrivals: Arrival[] = [];

  protected get will(): undefined {
    return undefined;
  }

  protected override onConnected(connection: Connection): void {
    const { isPersistent, qos } = this.profile;
    if (isPersistent && this.connections.some(one => one !== connection && one.readyAt !== undefined)) return;
    connection.readyAt = undefined;
    this.link!.socket.send({
      cmd: 'subscribe',
      messageId: 1,
      properties: { subscriptionIdentifier: SUBSCRIPTION_ID, userProperties: { purpose: 'test' } },
      subscriptions: [
        ...this.roots.map(root => ({ topic: `${root}/#`, qos, nl: true, rh: root === 'data' ? 2 : 0 })),
        // No message matches this filter. It gives the stored session the remaining options.
        { topic: '$share/crew/jobs/+', qos, rap: true, rh: 1 },
      ],
    });
  }

  protected override onMessage({ topic, payload, qos, retain, dup, properties = {} }: IPublishPacket): void {
    const isModern = this.profile.version === 5;
    const message = messageOf(this.context.history, payload.toString());
    if (message !== undefined) message.seenAt ??= this.context.clock.now();
    this.arrivals.push({
      topic,
      payload: payload.toString(),
      at: this.context.clock.now(),
      isRetained: retain,
      isDup: dup,
      qos,
      hasProperties: isModern
        ? matches(properties, PROPERTIES) && 'messageExpiryInterval' in properties
        : undefined,
      hasIdentifier: isModern ? properties.subscriptionIdentifier === SUBSCRIPTION_ID : undefined,
    });
  }
}
