/** Lists the cases in which today's build may serve a client worse than a release, each with its reason. */
import { EIGHTH_RELEASE } from '../../old-releases.js';
import type { Device, Scene } from './scene.js';
import type { Stream } from './streams.js';

export interface Exception<Subject> {
  readonly reason: string;
  applies(subject: Subject, scene: Scene): boolean;
}

const isOrderly = ({ stop }: Scene): boolean => stop === 'stop' || stop === 'restart';
const defersWills = (scene: Scene): boolean =>
  isOrderly(scene) && scene.nodes > 1 && !('shutdown.publishWills' in scene.settings);

/** These streams may have fewer messages than on a release. */
export const FEWER_MESSAGES: readonly Exception<Stream>[] = [
  {
    reason:
      'A stopped node keeps no will for a client id that it assigned. Release 0.6.0 published it, also for a client that had returned.',
    applies: ({ willOf }, scene) => willOf?.id === 'assigned' && !willOf.retainsWill && defersWills(scene),
  },
  {
    reason:
      'A node reads on to hear the pings of a client that waits for a full queue, and drops the QoS 0 messages that it cannot keep. Release 0.5.0 did not notice when such a client died.',
    applies: ({ publisher }) => publisher?.sendsJob === true && publisher.keepalive === 10,
  },
];

/** These devices may be reported dead although they are alive. */
export const FALSE_WILLS: readonly Exception<Device>[] = [
  {
    reason: 'With shutdown.publishWills: true, every release publishes all wills at a stop.',
    applies: (_, scene) => isOrderly(scene) && scene.settings['shutdown.publishWills'] === true,
  },
  {
    reason:
      'Every release publishes the retained will of a clean session at a stop, so that no device stays "online" for ever.',
    applies: ({ retainsWill, isPersistent }, scene) => retainsWill && !isPersistent && isOrderly(scene),
  },
  {
    reason:
      'After a kill, every release gives a persistent session only a few seconds to return, and the start of a busy node can use them up.',
    applies: ({ isPersistent }, { stop }) => isPersistent && stop === 'kill',
  },
  {
    reason:
      'Since 0.6.0 a cluster reports the clean sessions that do not return from a stop, and it cannot recognise a client under a new id. With shutdown.publishWills: false it reports none, as 0.5.0 did.',
    applies: ({ id }, scene) => id === 'random' && defersWills(scene),
  },
];

/** These releases are no reference for these topics. */
export const WRONG_RESULTS: readonly Exception<{ readonly release: string; readonly topic: string }>[] = [
  {
    reason:
      "Release 0.8.0 undoes a will if a later connection of another client has retained a message on the will's topic.",
    applies: ({ release, topic }) => release === EIGHTH_RELEASE && topic.startsWith('shared/'),
  },
];

/** This reason excuses any difference in a cluster, because the guarantees of a partition apply then. */
export const STARVED = 'The machine was so busy that running nodes timed each other out.';

/**
 * Behind a middlebox, each build that knows this setting gets it. Since 0.6.0 a node by default probes only clients without a
 * keep-alive, so that modems can sleep.
 */
export const PROBE_ALL = { key: 'probeAllClients', value: true } as const;
