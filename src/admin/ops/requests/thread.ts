import type { ThreadFeature } from '../../control/worker.js';
import type { Exchanges } from './exchanges.js';
import { CANCEL_REQUEST, DEVICE_REQUEST } from './thread-messages.js';

export const requestsInThread: ThreadFeature = ({ main, shard }) => {
  let exchanges: Promise<Exchanges> | undefined;
  const load = () =>
    (exchanges ??= import('./exchanges.js').then(({ Exchanges }) => new Exchanges(shard, main)));
  main.on(DEVICE_REQUEST, async request => (await load()).run(request));
  main.on(CANCEL_REQUEST, async correlationData => (await load()).cancel(correlationData));
};
