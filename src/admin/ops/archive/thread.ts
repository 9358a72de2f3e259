import type { ThreadFeature } from '../../control/worker.js';
import { RecorderLink } from './recorder-link.js';
import { RECORDER_PORT, RECORDING } from './thread-messages.js';

export const archiveInThread: ThreadFeature = ({ main, shard, env }) => {
  let link: RecorderLink | undefined;
  main.on(RECORDING, recording => {
    link ??= new RecorderLink(
      () => shard.turns.dateMs(),
      env.random,
      farEnd => main.report(RECORDER_PORT, farEnd, [farEnd.port]),
    );
    link.apply(recording);
    shard.dispatcher.recorder = shard.hooks.events!.recorder =
      recording.filters.size === 0 ? null : link.recorder;
  });
  return { afterLastMessage: () => link?.close() };
};
