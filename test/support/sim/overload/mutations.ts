import { edit, type Mutation } from '../mutation.js';

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'resumes-within-a-send',
    about: 'a send that drains a full ring resumes paused clients in the middle of a dispatch',
    scenario: 'overload-node',
    edits: [
      edit(
        'src/common/rings/mesh',
        'this.byPeer[peer]?.moveBacklog();',
        'this.byPeer[peer]?.moveBacklog(); this.byPeer[peer]?.reportDrain();',
      ),
      edit(
        'src/broker/mqtt/connection/connection',
        'this.turns.input.markResumed(this)',
        'this.handleKeptInput()',
      ),
      // Without the assertions, the clients themselves have to notice the fault.
      edit('src/broker/mqtt/connection/connection', 'this.turns.input.source === this', 'true'),
    ],
  },
  {
    name: 'unsubscribe-overtakes',
    about: 'an UNSUBSCRIBE takes effect before the SUBSCRIBE that precedes it',
    scenario: 'overload-node',
    edits: [
      edit(
        'src/broker/mqtt/subscriptions/unsubscribe',
        'return this.session.pendingSubscribes > 0;',
        'return false;',
      ),
    ],
  },
];
