import type { Forecast } from '../../common/clients/clients.js';
import { later, refused } from '../../common/clients/forecast.js';
import { SEE_BRIDGES } from '../connector/connector.js';

export interface Prospect {
  /** The reason for which the sink would drop the message. */
  readonly drop: 'offline' | 'congested' | undefined;
  readonly isPaused: boolean | undefined;
  readonly isFailing: boolean;
  /** Undefined if the caller may learn nothing of the target. */
  readonly target: { readonly url: string; readonly problem: string | undefined } | undefined;
}

/** Puts into words what a sink would do with a message. */
export function forecastOf({ drop, isPaused, isFailing, target }: Prospect): Forecast {
  const { url = 'its target', problem } = target ?? {};
  const down = `the bridge cannot write to ${url}${problem === undefined ? '' : ` (${problem})`}`;
  if (drop === 'offline')
    return refused('bridge-down', `${down}, and keeps no messages meanwhile`, 'Set queueWhileDisconnected.');
  if (drop === 'congested')
    return refused('bridge-drops', 'the bridge has no memory left for messages at QoS 0', 'Set storeQos0.');
  if (isPaused) return later('bridge-down', 'the bridge is paused, so the message would wait', SEE_BRIDGES);
  if (isFailing) return later('bridge-down', `${down}, so the message would wait`, SEE_BRIDGES);
  const summary = `Yes: the bridge would write the message to ${url}, or keep it as a dead letter if that rejects it.`;
  return { verdict: 'yes', reason: 'delivered', summary };
}
