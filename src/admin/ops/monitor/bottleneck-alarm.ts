import { Fifo } from '../../../common/base/fifo.js';
import { quote } from '../../../common/clients/words.js';
import { clean } from '../../control/finding.js';
import { ofTenant } from '../../control/setting.js';
import type { Problem } from './alarm-kinds.js';
import type { LoudClient, Loudness } from './thread.js';

/** A cause must have lasted for this many samples, which are a second apart. */
const SAMPLES = 60;
const BUSY_SHARE_MIN = 0.9;
const WAITING_SHARE_MIN = 0.5;

export interface ThreadLoad {
  readonly name: string;
  /** The share of the last second for which the thread has worked. */
  readonly utilization: number;
  /** The time for which it has waited for other nodes since its start. */
  readonly nodeWaitSeconds: number;
}

/** Decides whether a thread or the other nodes have limited this node for a minute. The alarm `disk-load` covers the disk. */
export class Bottleneck {
  private readonly samples = new Fifo<readonly ThreadLoad[]>();

  /** `loudness` is by the name of the mqtt thread. A busy thread also answers other nodes late, so it is the first suspect. */
  update(threads: readonly ThreadLoad[], loudness: ReadonlyMap<string, Loudness>): Problem | undefined {
    const { samples } = this;
    samples.push(threads);
    if (samples.length > SAMPLES) samples.shift();
    if (samples.length < SAMPLES) return undefined;
    const shares = threads.map((_, thread) => {
      let sum = 0;
      for (let at = 0; at < SAMPLES; at++) sum += samples.at(at)![thread]?.utilization ?? 0;
      return sum / SAMPLES;
    });
    const share = Math.max(...shares);
    if (share >= BUSY_SHARE_MIN) return threadProblem(threads[shares.indexOf(share)]!.name, share, loudness);
    const waits = threads.map((one, at) => one.nodeWaitSeconds - (samples.at(0)![at]?.nodeWaitSeconds ?? 0));
    if (Math.max(...waits) < WAITING_SHARE_MIN * SAMPLES) return undefined;
    return {
      what: `Other nodes are the limit: publishers have waited for them during most of the last minute.${loudestText([...loudness.values()], 'bytesIn')}`,
      remedy:
        'Relieve the node that reports a busy thread or disk. If none does, give the network between the nodes more bandwidth.',
    };
  }
}

function threadProblem(name: string, share: number, loudness: ReadonlyMap<string, Loudness>): Problem {
  const own = loudness.get(name);
  const loudest = loudestText(own ? [own] : [...loudness.values()], 'messages');
  return {
    what: `The thread ${name} is the limit: it has been busy for ${Math.round(100 * share)} % of the last minute.${loudest}`,
    remedy: name.startsWith('mqtt')
      ? 'One thread serves each connection, so divide the traffic of a loud client among several connections. If all mqtt threads are busy, add cores and raise threads.mqtt, or add nodes.'
      : 'Give the node more or faster cores, or add nodes (docs/sizing.md).',
  };
}

/** Returns a sentence that names the loudest client of these threads, or nothing if they have no traffic. */
export function loudestText(threads: readonly Loudness[], measure: keyof Loudness): string {
  const all = threads.flatMap(thread => thread[measure] ?? []);
  const loudest = all.reduce<LoudClient | undefined>(
    (top, one) => (top && top.amount >= one.amount ? top : one),
    undefined,
  );
  if (loudest === undefined) return '';
  const percent = Math.round(
    (100 * loudest.amount) / all.reduce((sum, { threadAmount }) => sum + threadAmount, 0),
  );
  const traffic = measure === 'bytesIn' ? 'received bytes' : 'messages';
  return clean(
    ` The loudest client is ${quote(loudest.clientId)}${ofTenant(loudest.tenant)}, with ${percent} % of the recent ${traffic}.`,
  );
}
