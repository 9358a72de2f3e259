import { edit, type Mutation } from '../mutation.js';
import { ROUTING_MUTATIONS } from './routing-mutations.js';

/** Mutants of the inbox, of the retained store and of the code that calls them. */
export const MUTATIONS: readonly Mutation[] = [
  ...ROUTING_MUTATIONS,
  {
    name: 'outrun-let-in',
    about: 'a delayed connection takes the session back from a later connection',
    scenario: 'session-parts',
    caught: { scenario: 'session-parts', seed: 17 },
    edits: [edit('src/inbox/state/lifecycle', 'session.lastAttachment > seen', 'session.lastAttachment < 0')],
  },
  {
    name: 'former-owner-heard',
    about: 'a QoS 1 message is accepted from a connection that has lost its session',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 27 },
    edits: [edit('src/inbox/state/insertion', 'if (source !== 0 &&', 'if (packetId !== 0 &&')],
  },
  {
    name: 'mark-forgotten',
    about: 'the receipt of a QoS 2 message is not recorded',
    scenario: 'session-crashes',
    caught: { scenario: 'session-crashes', seed: 3 },
    edits: [
      edit('src/inbox/state/insertion', 'return journal.addReceipt(session, packetId, writer);', 'return;'),
    ],
  },
  {
    name: 'own-settings',
    about: 'the attachment numbers of a replica depend on a random value of its own node',
    scenario: 'session-peace',
    caught: { scenario: 'session-peace', seed: 201, hosts: 3, forMs: 15_000 },
    edits: [
      edit(
        'src/inbox/state/lifecycle',
        'const lastAttachment = this.meta.nextNumber();',
        'const lastAttachment = this.meta.nextNumber() + (this.sessions.hashKeys[0] & 1);',
      ),
    ],
  },
  {
    name: 'sent-again-as-new',
    about: 'messages that were sent to a lost connection are not sent again',
    scenario: 'session-peace',
    caught: { scenario: 'session-peace', seed: 1 },
    edits: [
      edit(
        'src/inbox/service/dispatcher',
        'if (seq > sentSeq && this.isExpired(value))',
        'if (seq <= sentSeq)',
      ),
    ],
  },
  {
    name: 'begins-twice',
    about: 'every node writes to its range at start, even if it has no sessions to detach',
    scenario: 'session-birth',
    edits: [edit('src/inbox/service/restart', 'if (hasAny === 0 && !isAlone) return;', '')],
  },
  {
    name: 'former-life-kept',
    about:
      'a restarted node does not detach the clients of its previous incarnation, so their wills are never published',
    scenario: 'session-crashes',
    caught: { scenario: 'session-crashes', seed: 202, hosts: 3, forMs: 15_000 },
    edits: [edit('src/inbox/service/restart', 'if (hasAny === 0 && !isAlone)', 'if (!isAlone)')],
  },
  {
    name: 'will-outlives-return',
    about: 'the will of a client is published although the client has reconnected',
    scenario: 'session-peace',
    caught: { scenario: 'session-squall', seed: 204 },
    edits: [
      edit(
        'src/inbox/state/lifecycle',
        'this.unscheduleWill(session, writer);\n        writer.remove(this.willKey(KIND.WILL, session));\n        session.hasWill = session.isWillDeferred = false;',
        '',
      ),
    ],
  },
  {
    name: 'refused-is-dropped',
    about: 'the end of a connection is not recorded if there is no majority at the time',
    scenario: 'session-freezes',
    caught: { scenario: 'session-freezes', seed: 21 },
    edits: [edit('src/inbox/service/service', 'return !CANCELLABLE.has(kind);', 'return false;')],
  },
  {
    name: 'clean-keeps-queue',
    about: 'a clean start keeps the existing session',
    scenario: 'session-peace',
    caught: { scenario: 'session-peace', seed: 202, hosts: 3, forMs: 15_000 },
    edits: [
      edit(
        'src/inbox/state/lifecycle',
        '(cleanStart || session.isExpired(nowMs))',
        'session.isExpired(nowMs)',
      ),
    ],
  },
  {
    name: 'pubrec-not-kept',
    about: 'the PUBREC of a subscriber is not recorded',
    scenario: 'session-peace',
    edits: [
      edit(
        'src/inbox/state/queue',
        'this.unqueue(session, seq, writer); if (seq < session.nextSeq &&',
        'if (seq < 0 &&',
      ),
    ],
  },
  {
    name: 'lane-out-of-order',
    about: 'commands of a proposal queue are applied although earlier ones are not',
    scenario: 'session-parts',
    caught: { scenario: 'session-parts', seed: 1 },
    edits: [
      edit(
        'src/kv/replicated/state',
        'head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)',
        'head.epoch < 0',
      ),
    ],
  },
  {
    name: 'subscriptions-forgotten',
    about: 'a session that is loaded from disk has no subscriptions',
    scenario: 'session-crashes',
    caught: { scenario: 'session-crashes', seed: 201, hosts: 3, forMs: 15_000 },
    edits: [edit('src/inbox/state/session-loader', 'instance === session.instance', 'instance === -1')],
  },
  {
    name: 'looks-at-once',
    about: 'retained messages are looked up while writes to the range are still in flight',
    scenario: 'session-peace',
    edits: [
      edit(
        'src/retain/service',
        'this.options.writeBarrier.after(() => this.lookups.push(lookup))',
        'this.lookups.push(lookup)',
      ),
    ],
  },
  {
    name: 'listeners-not-told',
    about: 'connections of a node that was cut off are not told that their sessions were detached',
    scenario: 'session-parts',
    edits: [edit('src/inbox/service/service', 'this.dispatcher.notifyLost(owner);', '')],
  },
  {
    name: 'last-share-forgotten',
    about: 'a fan-out to many sessions skips its last chunk',
    scenario: 'session-peace',
    caught: { scenario: 'session-peace', seed: 201, hosts: 3, forMs: 15_000 },
    edits: [
      edit(
        'src/inbox/service/chunked-fanout',
        '++section.chunksDone > section.bounds!.length',
        '++section.chunksDone >= section.bounds!.length',
      ),
    ],
  },
  {
    name: 'refused-goes-on',
    about: 'a command that was refused for lack of a majority is still proposed',
    scenario: 'session-parts',
    edits: [edit('src/kv/propose/proposal-queue', 'batch.proposal = Buffer.concat(kept);', '')],
  },
  {
    name: 'ended-lane-repeated',
    about: 'commands that a range had applied before it was split are proposed to its halves again',
    scenario: 'session-ambushes',
    edits: [edit('src/kv/propose/proposal-queue', 'this.inFlight[0]?.isRefused ?? true', 'true')],
  },
  {
    name: 'piece-widened',
    about: 'a command that one half had not applied is proposed to the whole merged range',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 11 },
    edits: [
      edit(
        'src/kv/propose/range-proposer',
        'const scope = intersection(boundary, span);',
        'const scope = boundary;',
      ),
    ],
  },
  {
    name: 'reach-forgotten',
    about: 'a range does not record which sessions have received a QoS 2 message from another range',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 9 },
    edits: [
      edit(
        'src/inbox/state/insertion',
        'delivered: this.deliveredOf(chunk, served, scope)',
        'delivered: NO_RECEIVERS',
      ),
    ],
  },
  {
    name: 'shares-forgotten',
    about: 'a session does not record which chunks of a fan-out have received its QoS 2 message',
    scenario: 'session-ambushes',
    edits: [edit('src/inbox/state/insertion', 'join(mark.delivered, noted)', 'noted')],
  },
  {
    name: 'will-forgotten',
    about: 'a range does not record which sessions have received a will',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 1 },
    edits: [edit('src/inbox/state/insertion', 'join(before.delivered, now)', 'before.delivered')],
  },
  {
    name: 'attachments-collide',
    about: 'each range numbers attachments independently',
    scenario: 'session-peace',
    caught: { scenario: 'session-peace', seed: 1 },
    edits: [edit('src/inbox/state/lifecycle', 'given ?? lastAttachment', 'lastAttachment')],
  },
  {
    name: 'merge-counts-back',
    about: 'a merged range continues with the counters of its lower half',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 9 },
    edits: [edit('src/inbox/inbox', 'this.meta.absorb(absorbed, writer);', '')],
  },
  {
    name: 'merge-waits-for-dead',
    about: 'a merge blocks its keys while it waits for a node that is down',
    scenario: 'session-outages',
    caught: { scenario: 'session-outages', seed: 201, hosts: 3, forMs: 15_000 },
    edits: [
      edit('src/kv/replicated/reconfigurer', 'this.timing.gatherTimeoutMs;', 'this.timing.mergeTimeoutMs;'),
    ],
  },
  {
    name: 'unheard-refusal-releases',
    about:
      'a refusal releases the packet id of a QoS 2 message although the client disconnected before the refusal',
    scenario: 'session-ambushes',
    edits: [edit('src/mqtt/session/session', 'version < 5 || this.ended)', 'version < 5)')],
  },
  {
    name: 'gone-is-unfenced',
    about:
      'a message that is waiting when its connection ends is accepted even if the session has a new owner',
    scenario: 'session-ambushes',
    caught: { scenario: 'session-ambushes', seed: 1 },
    edits: [
      edit(
        'src/mqtt/publish/store-calls',
        'this.publication.isWill ? 0',
        'this.publication.isWill || (this.publisher.ended && this.mark === 0) ? 0',
      ),
    ],
  },
  {
    name: 'rekey-loses',
    about: 'a session is moved to its new keys without its data',
    scenario: 'session-crashes',
    caught: { scenario: 'session-squall', seed: 204 },
    edits: [edit('src/inbox/state/rekey', 'writer.put(moved(key), value);', '')],
  },
  {
    name: 'journal-not-replayed',
    about: 'a start ignores the queue journal',
    scenario: 'session-crashes',
    edits: [edit('src/kv/replicated/raft-store', 'this.journal?.replay(engine, false);', '')],
  },
  {
    name: 'journal-outlives-failure',
    about: 'the tails keep the changes of a failed transaction',
    scenario: 'session-crashes',
    edits: [edit('src/kv/replicated/raft-store', 'this.journal?.replay(this.engine, true);', '')],
  },
  {
    name: 'removal-not-replayed',
    about: 'a replay brings acknowledged messages back',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'open.get(id)?.remove(seq, valueBytes) ?? 0', '0')],
  },
  {
    name: 'receipt-not-replayed',
    about: 'a replay forgets which QoS 2 messages were received',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'open.get(id)?.addReceipt(receipt) ?? 0', '0')],
  },
  {
    name: 'close-not-replayed',
    about: 'a replay keeps a tail that was written to its keys',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'if (tail !== undefined) this.delete(tail);', '')],
  },
  {
    name: 'tail-id-reused',
    about: 'a new tail gets the id of one that a replay has opened',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/inbox/state/journal',
        'if (!this.isEmpty) this.pauseSeconds =',
        'this.lastTailId = 0; if (!this.isEmpty) this.pauseSeconds =',
      ),
    ],
  },
  {
    name: 'counters-not-restored',
    about: 'a session is loaded without the counters of its tail',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'if (tail !== undefined) copyCounters(tail, session);', '')],
  },
  {
    name: 'counters-not-written',
    about: 'a checkpoint leaves the old counters in the record of a session',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'this.writeCounters(tail, writer);', '')],
  },
  {
    name: 'records-deleted-early',
    about: 'a checkpoint deletes records before it has written all tails',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/inbox/state/journal',
        'if (leftBytes > 0) this.deleteRecords(Math.ceil(leftBytes / DELETION_BYTES), writer);',
        'this.deleteRecords(1, writer);',
      ),
    ],
  },
  {
    name: 'new-records-deleted',
    about: 'a checkpoint also deletes the records that were written after its start',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/inbox/state/journal',
        'if (this.dueRecords === 0) this.beginCheckpoint();',
        'if (this.dueRecords === 0) this.beginCheckpoint(); this.dueRecords = this.recordSizes.length;',
      ),
    ],
  },
  {
    name: 'closed-tail-written',
    about: 'a checkpoint writes a tail that was closed after its start',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', 'if (this.tailOf(tail) !== tail) continue;', '')],
  },
  {
    name: 'snapshot-without-tails',
    about: 'a snapshot is sent while the journal holds messages',
    scenario: 'session-crashes',
    edits: [edit('src/inbox/state/journal', '!overlap(span, ALL) || isEmpty(snapshot, RECORDS)', 'true')],
  },
  {
    name: 'tails-survive-snapshot',
    about: 'the tails of a range stay when a snapshot replaces it',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/kv/replicated/replica-table',
        'for (const span of spans) this.host.journal?.discard(span); return spans;',
        'return spans;',
      ),
    ],
  },
  {
    name: 'tails-survive-replica',
    about: 'the tails of a range stay when its replica is destroyed',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/kv/replicated/replica-table',
        'for (const span of spans) this.host.journal?.discard(span); this.garbage.add',
        'this.garbage.add',
      ),
    ],
  },
  {
    name: 'ended-with-tail',
    about: 'a session ends while it has a tail',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/inbox/state/sessions',
        'this.journal.writeTail(session, writer); this.removeAttached',
        'this.removeAttached',
      ),
    ],
  },
  {
    name: 'rekeyed-with-tail',
    about: 'a session is moved to its new keys without its tail',
    scenario: 'session-crashes',
    edits: [
      edit(
        'src/inbox/state/rekey',
        'sessions.writeThrough(session, writer); const entries = entriesIn(writer, keys.allData(session));',
        'const entries = entriesIn(writer, keys.allData(session)); sessions.writeThrough(session, writer);',
      ),
    ],
  },
];
