/** Drives all clients of a plan through its steps. */
import { cutAllClients } from '../../e2e/client/client.js';
import { eventually } from '../../e2e/deadline.js';
import type { Client, ClientContext } from './client.js';
import type { Round } from './history.js';
import type { Plan, Step } from './plan.js';
import { Device, Panel, Publisher, Subscriber } from './roles.js';

const FIRST_MESSAGES = 4;
/** This share of the messages is published on the node that the action concerns. */
const NEAR_SHARE = 0.7;
/** An action that outlasts the broker's longest wait continues under a light load, which saves CPU time. */
const FULL_RATE_MS = 13_000;
const CALM_RATE = 50;
const TICK_MS = 2;
/** A later tick is not made up for, so an overloaded machine gets a lighter load. */
const TICK_MS_MAX = 50;
/** A roaming subscriber keeps a connection for about this long. */
const ROAM_MS = 2500;
/** The panels of a topic pause for one of these times before each act, so that only some acts race. */
const PANEL_PAUSES_MS = [0, 30, 300, 400];

export class Traffic {
  readonly clients: readonly Client[];
  private readonly context: ClientContext;
  private readonly publishers: readonly Publisher[];
  private readonly subscribers: readonly Subscriber[];
  private readonly devices: readonly Device[];
  private readonly panels: readonly Panel[];
  private absent = new Set<Device>();
  private stopPublishing: () => void = () => undefined;

  constructor(plan: Plan, context: ClientContext) {
    this.context = context;
    this.publishers = plan.publishers.map(profile => new Publisher(profile, context));
    this.subscribers = plan.subscribers.map(profile => new Subscriber(profile, context));
    this.devices = plan.devices.map(profile => new Device(profile, context));
    this.panels = plan.panels.map(profile => new Panel(profile, context));
    // The panels connect among the devices, so a stop ends some of them itself and leaves the others.
    const fleet = [...this.devices, ...this.panels];
    this.clients = [...this.subscribers, ...this.publishers, ...context.random.sample(fleet, fleet.length)];
    context.history.publishers.push(...this.publishers);
    context.history.receivers.push(...this.subscribers);
    context.history.panels.push(...this.panels);
    context.history.devices.push(...this.devices);
  }

  async connect(): Promise<void> {
    for (const group of [this.subscribers, this.clients]) {
      for (const client of group) client.join();
      await this.answered();
    }
  }

  /** Starts the publishers, lets the absent devices return, and chooses those that will stay away in this step. */
  async begin({ node, absentShare, messagesPerSecond }: Step): Promise<void> {
    const { random, clock } = this.context;
    for (const panel of this.panels) panel.join();
    await this.rebalance();
    for (const panel of this.panels) if (random.chance(absentShare)) panel.stayAway();
    for (const device of this.absent) device.join();
    this.absent = new Set(this.devices.filter(device => device.isReady && random.chance(absentShare)));
    for (const device of this.absent) device.stayAway();
    for (const subscriber of this.subscribers.filter(({ profile }) => profile.habit === 'sleeping')) {
      subscriber.stayAway();
      subscriber.hangUp();
    }
    // On a machine of any speed, the action finds acknowledged messages in the queues.
    for (const publisher of this.publishers)
      for (let at = 0; at < FIRST_MESSAGES; at++) publisher.publishNext();
    await this.answered(this.publishers);
    const roaming = this.subscribers.filter(({ profile }) => profile.habit === 'roaming');
    const near = this.publishers.filter(({ connections }) => connections.at(-1)!.node === node);
    const calmAt = clock.now() + FULL_RATE_MS;
    let [credit, tickedAt] = [0, clock.now()];
    const tick = () => {
      this.stopPublishing = clock.after(TICK_MS, tick);
      const elapsedMs = Math.min(TICK_MS_MAX, clock.now() - tickedAt);
      tickedAt = clock.now();
      const rate = tickedAt < calmAt ? messagesPerSecond : Math.min(messagesPerSecond, CALM_RATE);
      for (credit += (rate * elapsedMs) / 1000; credit >= 1; credit--)
        random.pick(near.length > 0 && random.chance(NEAR_SHARE) ? near : this.publishers).publishNext();
      for (const subscriber of roaming) {
        if (!subscriber.isReady || !random.chance(elapsedMs / ROAM_MS)) continue;
        subscriber.roam();
        subscriber.hangUp();
      }
    };
    tick();
  }

  async storm({ storm, stormMs, readings }: Step): Promise<void> {
    const { random, clock } = this.context;
    const play = async (device: Device) => {
      await clock.sleep(random.fraction() * stormMs);
      device.retainReadings(readings);
      if (storm === 'none' || !device.isReady) return;
      device.roam();
      if (this.absent.has(device)) {
        // The others stay away only if the action ends their connections.
        if (random.chance(0.5)) device.hangUp();
      } else if (storm === 'reconnect' || device.changesId) device.hangUp();
      else device.takeOver();
    };
    await Promise.all(this.devices.map(play));
  }

  /** Lets the panels of each topic act up to `actsMax` times. */
  async operatePanels(actsMax: number): Promise<void> {
    const { random, clock } = this.context;
    const keyOf = ({ profile }: Panel) => `${profile.tenant}/${profile.topic}`;
    const play = async (key: string) => {
      const panels = this.panels.filter(panel => keyOf(panel) === key);
      for (let left = random.below(actsMax + 1); left > 0; left--) {
        await clock.sleep(random.pick(PANEL_PAUSES_MS));
        random.pick(panels).act();
      }
    };
    await Promise.all([...new Set(this.panels.map(keyOf))].map(play));
  }

  /** Stops the publishers, wakes the sleeping subscribers, and waits for all answers. */
  async end(): Promise<void> {
    this.stopPublishing();
    for (const subscriber of this.subscribers) subscriber.join();
    await this.answered();
  }

  /** Repeats each "online" that the broker has refused or was allowed to lose. */
  async repeatStatuses({ beganAt, hasOutage }: Round): Promise<void> {
    for (const device of this.devices) {
      const { sentAt, qos, isRefused } = device.connections.at(-1)!.online!;
      if (isRefused || (hasOutage && qos === 0 && sentAt > beganAt)) device.announce();
    }
    await this.answered();
  }

  /** Sends the publishers and subscribers back that have had to change nodes, so that each node has some. */
  private async rebalance(): Promise<void> {
    for (const client of [...this.publishers, ...this.subscribers]) {
      const { habit, node } = client.profile;
      if (habit !== 'roaming' && client.connections.at(-1)!.node !== node) client.hangUp();
    }
    await this.answered();
  }

  answered(clients = this.clients): Promise<void> {
    return eventually(() => {
      const waits = clients.flatMap(client => client.awaited ?? []);
      if (waits.length > 0)
        throw new Error(`${waits.length} clients have no answer:\n${waits.slice(0, 5).join('\n')}`);
    }, this.context.clock);
  }

  close(): void {
    this.stopPublishing();
    for (const client of this.clients) client.stayAway();
    cutAllClients();
  }
}
