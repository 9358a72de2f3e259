import { edit, type Mutation } from '../mutation.js';

const STATUSES = 'src/broker/mqtt/status/statuses';

/** Mutants that lose, repeat and reorder ordinary messages, and mutants of the repair of statuses. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'death-loses-local-message',
    about:
      'while one of three nodes is dead, the others deliver no unretained message to their own subscribers',
    scenario: 'traffic-kills',
    edits: [
      edit(
        'src/broker/mqtt/dispatch/dispatcher',
        'this.toThisNode(publication, topic, source); if (hosts.length > 0',
        `if (hosts.length !== 1 || publication.retain || publication.kind.isWill) this.toThisNode(publication, topic, source);
         if (hosts.length > 0`,
      ),
    ],
  },
  {
    name: 'late-reply-repeats-message',
    about: 'an unretained message is sent again to a node that is only late with its reply',
    scenario: 'traffic-stalls',
    edits: [
      edit(
        'src/broker/mqtt/dispatch/egress',
        'this.expired += publication.count; source.settle(publication);',
        `if (publication.retain) source.settle(publication);
         else this.egress.onLost(publication, source, this.target);`,
      ),
    ],
  },
  {
    name: 'queue-reorders-messages',
    about: 'the first unretained message in the queue of a clean session moves behind each new one',
    scenario: 'traffic-node',
    edits: [
      edit(
        'src/broker/mqtt/delivery/send-queue',
        'queue.splice(at, 0, this.added(entry));',
        'queue.splice(at, 0, this.added(entry)); if (!this.first.publication.retain) queue.push(this.added(this.shift()));',
      ),
    ],
  },
  {
    name: 'stored-will-follows-online',
    about: 'the last status of a persistent subscriber is not compared with the store',
    scenario: 'traffic-node',
    edits: [
      edit(
        STATUSES,
        'session.ended || !this.mayBeStatus',
        'session.ended || session.storedQueue !== null || !this.mayBeStatus',
      ),
    ],
  },
  {
    name: 'old-will-overtakes-online',
    about: 'the last status of a clean subscriber is not compared with the store',
    scenario: 'traffic-stalls',
    edits: [
      edit(
        STATUSES,
        'session.ended || !this.mayBeStatus',
        'session.ended || session.storedQueue === null || !this.mayBeStatus',
      ),
    ],
  },
  {
    name: 'cut-hides-status',
    about: 'a node that returns is not sent the statuses that it has missed',
    scenario: 'traffic-cuts',
    edits: [edit('src/broker/mqtt/status/resends', 'isSame ? hasReturned : !logged.hasPredecessor', 'true')],
  },
];
