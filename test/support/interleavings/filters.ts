/**
 * One thread subscribes and unsubscribes in `ThreadFilters`, while the other routes a topic that all filters match, or
 * subscribes too. A message must go to a thread that has some matching filter throughout, even if it is not always the
 * same one. Both threads must agree for good on the shapes that the full row covers.
 */
import { deepStrictEqual, ok } from 'node:assert';
import { Tenant } from '../../../src/broker/mqtt/message/tenant.js';
import { Topic } from '../../../src/broker/mqtt/message/topic.js';
import {
  FOR_INBOX,
  ThreadFilters,
  threadFiltersMemory,
} from '../../../src/broker/mqtt/routing/thread-filters.js';
import { LevelHashes } from '../../../src/common/topic/fingerprint.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { Progress, type Protocol, pairs, statesOf } from './protocol.js';

const KEYS = hashKeys(7);
const TENANT = 'tenant';
const TOPIC = Buffer.from('a/b');
const PEERS = [10, 11];
/** The row has room for two shapes with wildcards. The subscribers of a `stored` filter need only QoS 0 messages. */
const FILTERS = ['a/b', 'a/+', 'a/b stored', '+/b', '#'];

/** An operation is `publish`, or a filter, which the thread adds if it lacks it and removes otherwise. */
interface Case {
  readonly programs: string[][];
  /** The filters that the first thread has at the start. */
  readonly initial: readonly string[];
}

function apply(held: readonly string[], op: string): readonly string[] {
  if (op === 'publish') return held;
  return held.includes(op) ? held.filter(filter => filter !== op) : [...held, op];
}

const textOf = (filter: string) => filter.split(' ')[0]!;
const isLive = (filter: string) => filter === textOf(filter);

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: true,
  cases: size =>
    [['a/b'], ['a/+']].flatMap(initial =>
      pairs(size, (_, self) => (self === 0 ? FILTERS.slice(0, 4) : ['publish', '#'])).map(programs => ({
        programs,
        initial,
      })),
    ),
  scenarioOf({ programs, initial }) {
    const memory = threadFiltersMemory();
    const progress = new Progress();
    const states = programs.map((program, self) => statesOf(self === 0 ? initial : [], program, apply));
    const open = (shard: number) => {
      const table = new ThreadFilters(memory, KEYS, new LevelHashes(KEYS), { shard, shards: PEERS });
      const tenant = new Tenant(TENANT, KEYS);
      const topic = new Topic(tenant, TOPIC);
      const covers = (filter: string) => table.covers(tenant, textOf(filter));
      const set = (filter: string, isPresent: boolean) =>
        table.setText(TENANT, textOf(filter), isLive(filter) ? 0 : FOR_INBOX, isPresent);
      const route = () => {
        table.update(topic);
        return topic.receivers;
      };
      return { topic, covers, set, route };
    };
    for (const filter of initial) open(0).set(filter, true);

    /** The notes say which filters a thread found covered, and what it knew when a message missed the other thread. */
    type Note = { filter: string; isCovered: boolean } | { missed: (readonly string[])[] };
    return {
      threads: programs.map((program, self) => thread => {
        const { topic, covers, set, route } = open(self);
        const notes = thread.notes as Note[];
        for (const [at, op] of program.entries()) {
          if (op === 'publish') {
            const [{ shards, liveShards }, others] = progress.during(1 - self, states[1 - self]!, route);
            if (shards.length === 0) notes.push({ missed: others });
            else if (liveShards.length === 0) notes.push({ missed: others.map(held => held.filter(isLive)) });
          } else {
            set(op, states[self]![at + 1]!.includes(op));
            notes.push({ filter: op, isCovered: covers(op) });
          }
          thread.checkpoint([at, topic]);
          progress.finish(self, at + 1);
        }
      }),
      judge(notes) {
        const { covers } = open(0);
        for (const note of notes.flat() as Note[])
          if ('filter' in note)
            ok(covers(note.filter) === note.isCovered, `the threads disagree on ${note.filter}`);
          else
            ok(
              !note.missed.every(held => held.some(covers)),
              'a message misses a thread that always had a filter',
            );
        for (const [self, all] of states.entries()) {
          const held = all.at(-1)!.filter(covers);
          const { shards, liveShards } = open(1 - self).route();
          const expected = [held.length > 0, held.some(isLive)].map(isFound =>
            isFound ? [PEERS[self]] : [],
          );
          deepStrictEqual([shards, liveShards], expected);
        }
      },
    };
  },
};
