import { edit, type Mutation } from '../mutation.js';

/** Mutants of the inbox and of the code that calls it. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'mark-forgotten',
    about: 'the receipt of a QoS 2 message is not recorded',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/storage/inbox/state/insertion',
        'return this.queue.addMark(session, packetId, answer, writer);',
        'return;',
      ),
    ],
  },
  {
    name: 'burst-cut-short',
    about: 'a range queues only the first two messages of a burst',
    scenario: 'session-peace',
    edits: [
      edit('src/storage/inbox/state/insertion', 'at < request.count;', 'at < request.count && at < 2;'),
      edit('src/storage/inbox/state/insertion', 'gather(request.count - index,', 'gather(2,'),
    ],
  },
  {
    name: 'own-settings',
    about: 'the attachment numbers of a replica depend on a random value of its own node',
    scenario: 'session-peace',
    edits: [
      edit(
        'src/storage/inbox/state/lifecycle',
        'const lastAttachment = this.meta.nextNumber();',
        'const lastAttachment = this.meta.nextNumber() + (this.sessions.hashKeys[0] & 1);',
      ),
    ],
  },
  {
    name: 'sent-again-as-new',
    about: 'messages that were sent to a lost connection are not sent again',
    scenario: 'session-peace',
    edits: [
      edit(
        'src/storage/inbox/push/dispatcher',
        'if (seq > sentSeq && this.isExpired(value))',
        'if (seq <= sentSeq)',
      ),
    ],
  },
  {
    name: 'former-incarnation-kept',
    about:
      'a restarted node does not detach the clients of its previous incarnation, so their wills are never published',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/storage/inbox/attach/restart',
        'const detachStore =',
        'if (!isAlone) return; const detachStore =',
      ),
    ],
  },
  {
    name: 'will-outlives-return',
    about: 'the will of a client is published although the client has reconnected',
    scenario: 'session-squall',
    edits: [
      edit(
        'src/storage/inbox/state/lifecycle',
        'this.unscheduleWill(session, writer);\n        writer.remove(this.willKey(KIND.WILL, session));\n        session.hasWill = session.isWillDeferred = false;',
        '',
      ),
    ],
  },
  {
    name: 'clean-keeps-queue',
    about: 'a clean start keeps the existing session',
    scenario: 'session-peace',
    edits: [
      edit('src/storage/inbox/state/lifecycle', "request.cleanStart ? 'discarded' : undefined", 'undefined'),
    ],
  },
  {
    name: 'subscriptions-forgotten',
    about: 'a session that is loaded from disk has no subscriptions',
    scenario: 'session-crashes',
    edits: [
      edit('src/storage/inbox/state/session-loader', 'instance === session.instance', 'instance === -1'),
    ],
  },
  {
    name: 'last-chunk-forgotten',
    about: 'a fan-out to many sessions skips its last chunk',
    scenario: 'session-peace',
    edits: [
      edit(
        'src/storage/inbox/insert/chunked-fanout',
        '++section.chunksDone > section.bounds!.length',
        '++section.chunksDone >= section.bounds!.length',
      ),
    ],
  },
  {
    name: 'will-forgotten',
    about: 'a range does not record which sessions have received a will',
    scenario: 'session-ambushes',
    edits: [edit('src/storage/inbox/state/insertion', 'join(before.delivered, now)', 'before.delivered')],
  },
  {
    name: 'gone-is-unfenced',
    about:
      'a message that is waiting when its connection ends is accepted even if the session has a new owner',
    scenario: 'session-ambushes',
    edits: [
      edit(
        'src/broker/mqtt/dispatch/insert-call',
        'this.publication.kind.isWill ? 0',
        'this.publication.kind.isWill || (this.publisher.ended && this.mark === 0) ? 0',
      ),
    ],
  },
  {
    name: 'sent-returned',
    about: 'a QoS 2 message is returned to its group although it was sent to a member',
    scenario: 'session-returns',
    edits: [edit('src/storage/inbox/state/group-messages', 'entry[0] === 2 && seq <= sentSeq', 'false')],
  },
  {
    name: 'ended-keeps-messages',
    about: 'the messages of a shared group are deleted with the session of a member',
    scenario: 'session-returns',
    edits: [edit('src/storage/inbox/state/garbage', 'hasGroupMessages && messages > 0', 'false')],
  },
  {
    name: 'due-without-number',
    about: 'receivers cannot recognize a second attempt to publish a delayed message',
    scenario: 'session-delays',
    edits: [
      edit(
        'src/broker/mqtt/auth/due-messages',
        'publication.deduplicationId = deduplicationId',
        'publication.deduplicationId = 0',
      ),
    ],
  },
];
