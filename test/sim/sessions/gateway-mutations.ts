import { edit, type Mutation } from '../mutation.js';

/** Mutants of the gateways: remote proposal queues, pulls and the sweepers of single ranges. */
export const GATEWAY_MUTATIONS: readonly Mutation[] = [
  {
    name: 'output-not-kept',
    about: 'a replica keeps no outputs, so the answers of a dead leader are lost',
    scenario: 'gateway-outages',
    edits: [
      edit(
        'src/kv/propose/proposal-server',
        'const output = this.kept.get(session, sequence);',
        'const output = this.kept.get(session, 0);',
      ),
    ],
  },
  {
    name: 'lost-output-confirmed',
    about: 'a command whose output is lost is confirmed although the range may have refused it',
    scenario: 'gateway-laggards',
    edits: [edit('src/inbox/service/service', 'STATUS.OK : STATUS.UNAVAILABLE', 'STATUS.OK : STATUS.OK')],
  },
  {
    name: 'epoch-before-duplicate',
    about: 'a range that has split refuses an entry that it has applied before',
    scenario: 'gateway-ambushes',
    edits: [
      edit(
        'src/kv/propose/proposal-server',
        'isDurable && state.sessions.lookup(',
        'isDurable && state.descriptor.epoch === address.epoch && state.sessions.lookup(',
      ),
    ],
  },
  {
    name: 'heir-too-early',
    about: 'a replica that has not applied a merge yet answers for the range that it will absorb',
    scenario: 'gateway-ambushes',
    edits: [edit('src/kv/propose/proposal-server', ' || state.descriptor.epoch < address.rangeEpoch', '')],
  },
  {
    name: 'neighbour-not-awaited',
    about: 'the commands of a queue move to a merged range before the queue of the other half has settled',
    scenario: 'gateway-ambushes',
    edits: [
      edit(
        'src/kv/propose/range-proposer',
        'queues.every(({ queue, target })',
        'queues.some(({ queue, target })',
      ),
    ],
  },
  {
    name: 'old-pull-heard',
    about: 'the pushes of an earlier pull are passed on',
    scenario: 'gateway-parts',
    edits: [edit('src/inbox/service/attachments', 'this.open.delete(pull.number);', '')],
  },
  {
    name: 'push-gap-ignored',
    about: 'a gateway continues behind a push that was lost',
    scenario: 'gateway-parts',
    edits: [
      edit(
        'src/inbox/service/attachments',
        'nonce !== pull.nonce || index > pull.received',
        'nonce !== pull.nonce',
      ),
    ],
  },
  {
    name: 'cursor-left-behind',
    about: 'a gateway that loses its replica continues from where that replica began',
    scenario: 'gateway-peace',
    edits: [edit('src/inbox/service/attachments', 'leaving.cursor = owner.cursor;', '')],
  },
  {
    name: 'lost-without-read',
    about: 'a replica that is behind reports an attachment as lost',
    scenario: 'gateway-laggards',
    edits: [
      edit(
        'src/inbox/service/pull-server',
        'this.verify(owner, source); }  private verify',
        'this.context.lost(attachment); }  private verify',
      ),
    ],
  },
  {
    name: 'lost-unnoticed',
    about: 'a new serving replica does not report the attachments that it lacks',
    scenario: 'gateway-parts',
    edits: [edit('src/inbox/service/pull-server', 'else context.lost(attachment);', '')],
  },
  {
    name: 'first-range-sweeps',
    about: 'only the leader of the first range sweeps, though it lacks the other ranges',
    scenario: 'gateway-crashes',
    edits: [
      edit(
        'src/inbox/service/sweeper',
        'proposer.directory.isGateway ? replica : proposer.ranges[0]',
        'proposer.ranges[0]',
      ),
    ],
  },
];
