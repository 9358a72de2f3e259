import type { Mutation } from '../raft/mutations.js';

function variant(
  name: string,
  about: string,
  scenario: string,
  ...edits: readonly (readonly [file: string, from: string, to: string])[]
): Mutation {
  return {
    ...{ name, about, scenario },
    edits: edits.map(([file, from, to]) => ({ file: `src/${file}`, from, to })),
  };
}

/** Nodes that break one rule; see raft/mutations.ts. */
export const SESSION_MUTATIONS: readonly Mutation[] = [
  variant(
    'outrun-let-in',
    'a connection that was held up takes the session back from a later one',
    'session-parts',
    ['inbox/state/lifecycle', 'session.lastAttachment > seen', 'session.lastAttachment < 0'],
  ),
  variant(
    'former-owner-heard',
    'QoS 1 of a connection that has lost its session is let in',
    'session-ambushes',
    ['inbox/state/insertion', 'if (source !== 0 &&', 'if (packetId !== 0 &&'],
  ),
  variant('mark-forgotten', 'that a QoS 2 message has come is not noted', 'session-crashes', [
    'inbox/state/insertion',
    'writer.put(keys.received(session, packetId), note);',
    '',
  ]),
  variant('own-settings', 'a replica numbers attachments by what its own node has drawn', 'session-peace', [
    'inbox/state/lifecycle',
    'const lastAttachment = this.own.nextNumber();',
    'const lastAttachment = this.own.nextNumber() + (this.sessions.hashKeys[0] & 1);',
  ]),
  variant('sent-again-as-new', 'what was pushed to a lost connection is not pushed again', 'session-peace', [
    'inbox/service/dispatcher',
    'if (seq > sentSeq && this.isExpired(value))',
    'if (seq <= sentSeq)',
  ]),
  variant('begins-twice', 'every node writes to its range at once, wanted or not', 'session-birth', [
    'inbox/service/service',
    'if (!isLeft)',
    'if (self < 0)',
  ]),
  variant(
    'former-life-kept',
    'a node that starts again leaves its clients as they were: their wills never come',
    'session-crashes',
    ['inbox/service/service', 'if (!isLeft)', 'if (self > 0)'],
  ),
  variant(
    'will-outlives-return',
    'a client that is back has its will published all the same',
    'session-peace',
    [
      'inbox/state/lifecycle',
      'this.unscheduleWill(session, writer);\n        writer.remove(this.willKey(KIND.WILL, session));\n        session.hasWill = session.isWillPutOff = false;',
      '',
    ],
  ),
  variant(
    'refused-is-dropped',
    'the end of a connection is forgotten when there is no majority',
    'session-freezes',
    ['inbox/service/service', 'return !WANTED.has(kind);', 'return false;'],
  ),
  variant('clean-keeps-queue', 'a clean start keeps the session that there was', 'session-peace', [
    'inbox/state/lifecycle',
    '(cleanStart || session.isExpired(nowMs))',
    'session.isExpired(nowMs)',
  ]),
  variant('pubrec-not-kept', 'that a client has a QoS 2 message is not noted', 'session-peace', [
    'inbox/state/queue',
    'this.unqueue(session, seq, writer);\n            if (seq < session.nextSeq)',
    'if (seq < 0)',
  ]),
  variant(
    'lane-out-of-order',
    'commands of a lane are applied though others that came before them are not',
    'session-parts',
    [
      'kv/replicated/state',
      'head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)',
      'head.epoch < 0',
    ],
  ),
  variant(
    'subscriptions-forgotten',
    'a session that is taken up again has no subscriptions',
    'session-crashes',
    ['inbox/state/sessions', 'of filters.splice(0)', 'of []'],
  ),
  variant(
    'looks-at-once',
    'what is retained is looked up though more is on its way into the range',
    'session-peace',
    ['retain/service', 'this.options.fence.after(() => this.looks.push(look))', 'this.looks.push(look)'],
  ),
  variant(
    'listeners-not-told',
    'connections of a node that was cut off are not told that their sessions were taken',
    'session-parts',
    ['inbox/service/service', 'if (this.lost.length > 0)', 'if (this.claims < 0)'],
  ),
  variant(
    'last-share-forgotten',
    'a message for many sessions does not reach the last share of them',
    'session-peace',
    [
      'inbox/service/chunked-fanout',
      '++wide.sharesDone > wide.bounds.length',
      '++wide.sharesDone >= wide.bounds.length',
    ],
  ),
  variant(
    'refused-goes-on',
    'what was refused for want of a majority is proposed on and on',
    'session-parts',
    ['kv/propose/proposal-queue', 'batch.proposal = Buffer.concat(kept);', ''],
  ),
  variant(
    'ended-lane-repeated',
    'what a range had applied before it was divided is given to its halves again',
    'session-ambushes',
    ['kv/propose/proposal-queue', 'sessions.look(session, sequence) === KNOWN.NEW', 'true'],
  ),
  variant(
    'piece-widened',
    'what one half had not applied is given to all of the merged range',
    'session-ambushes',
    ['kv/propose/range-proposer', 'const scope = intersection(boundary, span);', 'const scope = boundary;'],
  ),
  variant(
    'reach-forgotten',
    'a range does not note whom a QoS 2 message from another one has reached',
    'session-ambushes',
    ['inbox/state/insertion', 'publishers.reach(stamp, packetId,', 'void ('],
  ),
  variant(
    'shares-forgotten',
    'a session does not note which shares its QoS 2 message has reached',
    'session-ambushes',
    ['inbox/state/insertion', 'join(readDeliveredSet(mark),', 'join(NOBODY,'],
  ),
  variant('will-forgotten', 'a range does not note whom a will has reached', 'session-ambushes', [
    'inbox/state/insertion',
    'bytesOf(join(before, now))',
    'bytesOf(before)',
  ]),
  variant('reach-kept', 'only the range of the publisher releases a packet id', 'session-peace', [
    'inbox/state/publisher-dedup',
    'this.release(stamp, input.u16(), writer);',
    'input.u16();',
  ]),
  variant('attachments-collide', 'each range numbers attachments by itself', 'session-peace', [
    'inbox/state/lifecycle',
    'given ?? lastAttachment',
    'lastAttachment',
  ]),
  variant(
    'merge-counts-back',
    'a merged range goes on with the numbers of its lower half',
    'session-ambushes',
    ['inbox/inbox', 'this.own.absorb(absorbed, writer);', ''],
  ),
  variant('merge-waits-for-dead', 'a merge holds up its keys for a node that is down', 'session-outages', [
    'kv/replicated/reconfigurer',
    'this.timing.gatherTimeoutMs;',
    'this.timing.mergeTimeoutMs;',
  ]),
  variant(
    'unheard-refusal-releases',
    'whom a QoS 2 message has reached is forgotten, though its client has gone before the refusal',
    'session-ambushes',
    ['mqtt/session/session', 'version < 5 || this.ended)', 'version < 5)'],
  ),
  variant(
    'gone-is-unfenced',
    'what waits when its connection ends is let in, whoever has the session',
    'session-ambushes',
    [
      'mqtt/publish/store-calls',
      'this.publication.isWill ? 0',
      'this.publication.isWill || (this.publisher.ended && this.mark === 0) ? 0',
    ],
  ),
  variant('rekey-loses', 'a session is moved to its new keys without what it has', 'session-crashes', [
    'inbox/state/rekey',
    'writer.put(moved(key), value);',
    '',
  ]),
];
