/**
 * Two threads add topics to `RetainedPrefixes`, whose bits share one word, and ask for filters. The first is also the store,
 * which loads a topic from its disk. A filter must be found if a matching topic was on the disk or was added before.
 */
import { ok } from 'node:assert';
import { RetainedPrefixes, retainedPrefixesMemory } from '../../../src/common/contract/retained-prefixes.js';
import { hashKeys } from '../../../src/common/topic/hash.js';
import { matches } from '../../../src/common/topic/topic.js';
import { Progress, type Protocol, pairs, statesOf } from './protocol.js';

const KEYS = hashKeys(7);
const ON_DISK = 'd';
const OPS = ['add a/b', 'add c', 'ask a/+', 'ask d'];

const apply = (topics: readonly string[], op: string) =>
  op.startsWith('add') ? [...topics, op.slice(4)] : topics;

export const PROTOCOL: Protocol<string[][]> = {
  allowsRaces: false,
  cases: size => pairs<string>(size, (before, self) => (self === 0 && before.length === 0 ? ['load'] : OPS)),
  scenarioOf(programs) {
    const prefixes = new RetainedPrefixes(retainedPrefixesMemory(), KEYS);
    const progress = new Progress();
    const states = programs.map(program => statesOf([ON_DISK], program, apply));
    return {
      threads: programs.map((program, self) => thread => {
        for (const [at, op] of program.entries()) {
          const [verb, name = ON_DISK] = op.split(' ');
          if (verb === 'ask') {
            const [isFound, [before]] = progress.during(1 - self, states[1 - self]!, () =>
              prefixes.mayMatch('t', name),
            );
            const topics = [...before!, ...states[self]![at]!];
            ok(isFound || !topics.some(topic => matches(name, topic)), `${op} misses a topic`);
          } else prefixes.add('t', Buffer.from(name));
          if (verb === 'load') prefixes.complete();
          thread.checkpoint(at);
          progress.finish(self, at + 1);
        }
      }),
      judge() {
        for (const topic of states.flatMap(all => all.at(-1)!))
          ok(prefixes.mayMatch('t', topic), `${topic} is lost`);
      },
    };
  },
};
