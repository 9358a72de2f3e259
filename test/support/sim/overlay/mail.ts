import type { HostId } from '../../../../src/cluster/underlay/message.js';
import { fail } from '../underlay/checkers.js';

/** The numbers of the reliable messages from one host to another under one agent, and how many have arrived. */
interface Route {
  /** The numbers that were sent after the last one that arrived, in order. */
  open: number[];
  /**
   * The number of messages at the start of `open` that were reported as undelivered. Each of them may or may not
   * arrive.
   */
  doubtful: number;
  last: number;
}

/** Checks that every reliable message arrives once and in order, unless it was reported as undelivered. */
export class Mail {
  sent = 0;
  arrived = 0;
  /** The number of messages that were reported as undelivered. */
  lost = 0;
  private readonly routes = new Map<string, Route>();

  onSent(agent: string, from: HostId, to: HostId, number: number): void {
    const route = this.route(agent, from, to);
    route.open.push(number);
    this.sent += 1;
  }

  onArrived(agent: string, from: HostId, to: HostId, number: number, words: string): void {
    const route = this.route(agent, from, to);
    if (number <= route.last)
      fail(`${words}: message ${number} after ${route.last}: doubled or out of order`);
    const at = route.open.indexOf(number);
    if (at < 0) fail(`${words}: message ${number} was never sent so`);
    if (at > route.doubtful)
      fail(
        `${words}: message ${number} came before ${route.open[route.doubtful]}, of which nothing was told`,
      );
    route.open.splice(0, at + 1);
    route.doubtful = Math.max(0, route.doubtful - at - 1);
    route.last = number;
    this.arrived += 1;
  }

  /** Records that the last `messages` messages may not have arrived. All earlier ones must have. */
  onUndelivered(agent: string, from: HostId, to: HostId, messages: number, words: string): void {
    const route = this.route(agent, from, to);
    this.lost += messages;
    // A message that arrived without being acknowledged counts among `messages`, but is no longer open.
    const acknowledged = route.open.length - route.doubtful - messages;
    if (acknowledged > 0)
      fail(`${words}: ${acknowledged} messages count as acknowledged and never arrived at ${to}`);
    route.doubtful = route.open.length;
  }

  /**
   * Checks that only messages reported as undelivered are still open. Both hosts must have been connected for long
   * enough.
   */
  mustBeThrough(agent: string, from: HostId, to: HostId, words: string): void {
    const route = this.routes.get(`${agent} ${from} ${to}`);
    if (route !== undefined && route.open.length > route.doubtful)
      fail(`${words}: ${route.open.length - route.doubtful} reliable messages have not arrived`);
  }

  private route(agent: string, from: HostId, to: HostId): Route {
    const key = `${agent} ${from} ${to}`;
    let route = this.routes.get(key);
    if (route === undefined) this.routes.set(key, (route = { open: [], doubtful: 0, last: 0 }));
    return route;
  }
}
