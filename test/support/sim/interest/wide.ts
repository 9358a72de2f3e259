import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type Outcome, played } from '../played.js';
import { fail } from '../underlay/checkers.js';
import { type Figure, seconds } from '../underlay/story.js';
import { SimNode } from './node.js';
import { InterestWorld } from './world.js';

/** The number of filters that the clients of each node subscribe to. */
const FILTERS = 100;
const LISTED_MS = 1_000;
const KNOWN_MS_MAX = 60_000;
const QUIET_MS = 10_000;
const NEW_FILTERS = 20;
const ACK_MS_MAX = 5_000;

export const WIDE = {
  name: 'interest-wide',
  about: 'the traffic and memory that a node of a large cluster spends on all others',
  hosts: 100,
  hostsMin: 2,
};

export interface WideSettings {
  readonly seed: number;
  readonly nodes: number;
}

/**
 * Measures the traffic and the memory that a node of a large cluster spends on all other nodes. All nodes behave alike,
 * so only one node has streams to all others here, and the others have a stream only to it.
 */
export function playWide({ seed, nodes }: WideSettings, follow?: (line: string) => void): Outcome {
  const world = new InterestWorld(seed, 0);
  const { time } = world;
  time.trace.follow = follow;
  return played(time, (): readonly Figure[] => {
    const all = Array.from({ length: nodes }, (_, at) => new SimNode(world, at + 1));
    const [one, ...others] = all as [SimNode, ...SimNode[]];
    world.nodes = all;
    for (const node of all)
      for (let n = 0; n < FILTERS; n++)
        node.mqtt[n % 2]!.subscribe(`site/${node.id}/device/${n}/command/#`, () => undefined);
    for (const other of others) other.learn(one);
    time.run(LISTED_MS);

    const bytes = () => all.reduce((sum, { sentBytes }) => sum + sentBytes, 0);
    const { streams } = one.match.service.interest!;
    for (const other of others) one.learn(other);
    const isKnown = () =>
      streams.size === others.length && [...streams.values()].every(({ hasFullSet }) => hasFullSet);
    const knownMs = time.runUntil(isKnown, KNOWN_MS_MAX);
    if (knownMs === undefined) fail('a node does not know the filters of all others after a minute');
    time.run(LISTED_MS);

    const quietBytes = bytesWithin(world, bytes, QUIET_MS);
    const beforeBytes = bytes();
    let ackedMs = 0;
    for (let n = 0; n < NEW_FILTERS; n++) {
      let isAcked = false;
      one.mqtt[0]!.subscribe(`site/${one.id}/device/new-${n}/command/#`, () => {
        isAcked = true;
      });
      const tookMs = time.runUntil(() => isAcked, ACK_MS_MAX, 1);
      if (tookMs === undefined) fail(`a SUBACK takes more than ${seconds(ACK_MS_MAX)}`);
      ackedMs = Math.max(ackedMs, tookMs);
    }
    const newBytes = bytes() - beforeBytes;

    const withStreams = usedBytes();
    one.match.service.hosts({
      kind: 'hosts',
      self: { id: one.id, name: one.label },
      newest: nodes,
      hosts: [],
    });
    while (one.match.service.isPending) one.match.service.endTurn();
    const heldBytes = withStreams - usedBytes();
    return [
      { what: 'filters of all others known after', text: seconds(knownMs) },
      {
        what: `memory for each other node with ${FILTERS} filters`,
        text: kilobytes(heldBytes / others.length),
      },
      { what: 'sent and received in a quiet second', text: kilobytes((quietBytes * 1_000) / QUIET_MS) },
      { what: 'for a new filter', text: kilobytes(newBytes / NEW_FILTERS) },
      { what: 'longest SUBACK', text: `${ackedMs} ms` },
    ];
  });
}

function bytesWithin({ time }: InterestWorld, bytes: () => number, forMs: number): number {
  const before = bytes();
  time.run(forMs);
  return bytes() - before;
}

const kilobytes = (bytes: number) => `${(bytes / 1_000).toFixed(1)} kB`;

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

function usedBytes(): number {
  // The memory of buffers counts as free only after a further collection.
  for (let round = 0; round < 3; round++) collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
