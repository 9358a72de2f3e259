import type { ThreadFeature } from '../../control/worker.js';
import { Disconnector } from './disconnector.js';
import { ABANDONED, GAP, REDIRECT_PUBLISHERS, SLOW_PEERS } from './thread-messages.js';

export const servingInThread: ThreadFeature = context => {
  const disconnector = new Disconnector(context);
  context.main.on(ABANDONED, spans => disconnector.abandon(spans));
  context.main.on(REDIRECT_PUBLISHERS, isOn => disconnector.redirectPublishers(isOn));
  context.main.on(GAP, endedAgoMs => disconnector.reportGap(endedAgoMs));
  context.main.on(SLOW_PEERS, peers => {
    context.shard.cluster!.egress.slowPeers = peers;
  });
};
