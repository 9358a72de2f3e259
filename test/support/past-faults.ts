/**
 * The faults that simulations have found, each with the scripted test that catches it. past-faults.test.ts puts them back.
 *
 * A seed stops reaching its fault when the code changes, so each fault becomes a scripted test:
 *
 * 1. Write its steps as a test, with `GatewayCluster`, `DeviceWorld` or as a script in test/data/raft.
 * 2. Add the test here, with the edit of the source that puts the fault back.
 * 3. Run `npx vitest run --config test/vitest.config.ts test/past-faults.test.ts`.
 */

import { FORMAT_CHANGES } from './golden/changes.js';
import { type Edit, edit } from './sim/mutation.js';

export interface Fault {
  readonly about: string;
  /** The test file's path from the root of the repository, without `.ts`. */
  readonly file: string;
  /** A part of the test's title that no other title in the file has. */
  readonly test: string;
  /** The edits that put the fault back. */
  readonly edits: readonly Edit[];
}

const OF_PRODUCT: readonly Fault[] = [
  {
    about: 'a repair and the second lookup of a SUBSCRIBE both sent a retained message of QoS 2',
    file: 'test/sim/devices/viewers.test',
    test: 'if a repair finds it',
    edits: [edit('src/broker/mqtt/retained/feed-filters', 'if (!this.hasTies)', 'if (true)')],
  },
  {
    about: 'the second lookup of a replaced subscription sent its replacement a retained message twice',
    file: 'test/unit/broker/mqtt/retained/same-millisecond.test',
    test: 'a replaced subscription leaves',
    edits: [
      edit(
        'src/broker/mqtt/retained/feed-output',
        'current !== undefined && !this.filters.goesOn(',
        'false && !this.filters.goesOn(',
      ),
    ],
  },
  {
    about: 'a will that its backup repeated was dated by the death of its node, and replaced a later status',
    file: 'test/sim/devices/pauses.test',
    test: 'repeats it after a kill',
    edits: [edit('src/broker/session-dict/will-backup', 'copy.message = will;', '')],
  },
  {
    about: "a lost node's will yielded to a message from between its last sign of life and its death",
    file: 'test/sim/devices/pauses.test',
    test: 'just before a kill of its node',
    edits: [edit('src/broker/session-dict/will-backup', '- agoMs, uncertaintyMs)', '- agoMs)')],
  },
  {
    about: "a shared group's copy from another node looked newer than the same retained message",
    file: 'test/sim/devices/retained-races.test',
    test: 'has just got for a shared group',
    edits: [edit('src/broker/mqtt/dispatch/egress', '0 || retain)', '0 || (retain && offer === null))')],
  },
  {
    about: 'a takeover discarded the messages of a waiting client',
    file: 'test/unit/broker/mqtt/server/read-ahead.test',
    test: 'returns while its DISCONNECT is kept',
    edits: [
      edit(
        'src/broker/mqtt/server/dismissals',
        'this.byConnection.set(connection, dismissal);',
        'return end();',
      ),
    ],
  },
  {
    about: 'newer messages of MQTT 3 publishers overtook those that an outage had refused',
    file: 'test/sim/devices/outages.test',
    test: 'after ten seconds without a majority',
    edits: [edit('src/storage/inbox/insert/waiting-inserts', 'return waits &&', 'return false &&')],
  },
  {
    about: 'a ban skipped quiet clients',
    file: 'test/unit/broker/mqtt/connection/quiet.test',
    test: 'is closed when its client is banned',
    edits: [edit('src/broker/mqtt/server/server', 'this.checksBans || version', 'version')],
  },
  {
    about: "a retained message that drained a full ring was overwritten by another tenant's message",
    file: 'test/unit/broker/mqtt/retained/retained.test',
    test: 'when they drain a full ring, with 2',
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
      // The assertions would stop the thread before a client could see the fault.
      edit('src/broker/mqtt/connection/connection', 'this.turns.input.source === this', 'true'),
      edit('src/broker/mqtt/message/tenant', 'ofMessage.name === ofReceiver.name', 'true'),
    ],
  },
  {
    about: 'a learner that had lost its leader in a cut never retained a message or a will again',
    file: 'test/unit/storage/retain/fence.test',
    test: 'a learner retains messages again',
    edits: [edit('src/storage/kv/replicated/replica', '|| this.reportedLeader !== this.raft.leader', '')],
  },
  {
    about: 'a node that had stood still published the wills of clients that had moved',
    file: 'test/sim/devices/scripts.test',
    test: 'the new connection after a freeze',
    edits: [edit('src/broker/mqtt/dispatch/will-check', 'proceed(status === STATUS.GONE)', 'proceed(false)')],
  },
  {
    about: 'a will that had waited on a link was the last status of a subscriber',
    file: 'test/sim/devices/scripts.test',
    test: 'is followed by the true status',
    edits: [edit('src/broker/mqtt/session/sessions', 'this.statuses.tick();', '')],
  },
  {
    about: 'a QoS 0 status without a majority left its device offline',
    file: 'test/sim/devices/scripts.test',
    test: 'a QoS 0 status that had no majority',
    edits: [edit('src/broker/mqtt/dispatch/status-writes', '!isFenced && publication.qos > 0', '!isFenced')],
  },
  {
    about: 'the retained will of a clean MQTT 5 session was not queued after ten seconds without a majority',
    file: 'test/sim/devices/scripts.test',
    test: 'right after it is retained',
    edits: [edit('src/broker/mqtt/dispatch/ack-call', '(kind.isWill && !kind.isRepeatedBySource)', 'false')],
  },
  {
    about: 'a client that subscribed between two attempts at a stored will kept the old status',
    file: 'test/unit/broker/mqtt/session/will-once.test',
    test: 'between two attempts',
    edits: [edit('src/broker/mqtt/dispatch/status-writes', 'stamp !== null &&', 'false &&')],
  },
  {
    about: 'the repeat of a stored will replaced a later status, and subscribers dropped it as a duplicate',
    file: 'test/sim/devices/scripts.test',
    test: 'does not replace a later will',
    edits: [
      edit('src/broker/mqtt/dispatch/status-writes', '!this.unstored.has(deduplicationId)', 'false'),
      // The times at which both wills were due now protect this case too.
      edit('src/storage/retain/fence', 'wasDueEarlier(fence, setter, stored, skewMs);', 'false;'),
    ],
  },
  {
    about: 'a node that was cut off dropped a will that its backup had never received',
    file: 'test/unit/broker/session-dict/wills.test',
    test: 'has never confirmed it; both saw the cut: true',
    edits: [edit('src/broker/session-dict/own-wills', 'backup !== will.unconfirmed', 'true')],
  },
  {
    about: 'the move of a tenant dropped the retained wills of its clean sessions',
    file: 'test/unit/broker/mqtt/routing/serving-stores.test',
    test: 'at QoS 1 follows its tenant',
    edits: [edit('src/broker/mqtt/dispatch/ack-call', 'repeats = this.isLastStatus ||', 'repeats =')],
  },
  {
    about: 'a second stall made an old connection seem alive beside its successor',
    file: 'test/sim/devices/scripts.test',
    test: 'has waited out an earlier stall',
    edits: [edit('src/broker/mqtt/dispatch/stalls', 'stalls.length > STALLS_MAX', 'stalls.length > 1')],
  },
  {
    about: 'a status did not reach the subscribers on the other side of a cut',
    file: 'test/sim/devices/scripts.test',
    test: 'reaches the subscribers of both sides once',
    edits: [edit('src/broker/mqtt/status/statuses', 'this.resends?.tick();', '')],
  },
  {
    about: 'a node that was cut off before a late write served the previous status for good',
    file: 'test/sim/devices/scripts.test',
    test: 'at QoS 1 reaches a new subscriber whose node is cut off',
    edits: [edit('src/broker/mqtt/dispatch/retains', 'this.onStoredLate(publication)', '')],
  },
  {
    about: 'a new subscriber never got the first status of a topic that was stored late',
    file: 'test/sim/devices/scripts.test',
    test: 'reaches each new subscriber once',
    edits: [edit('src/broker/mqtt/status/statuses', 'this.scans.pump();', '')],
  },
  {
    about: 'a node dropped the replay of a will that a new subscriber lacked',
    file: 'test/sim/devices/scripts.test',
    test: 'has delivered it as a will',
    edits: [edit('src/broker/mqtt/status/resends', '[...ownIds, deduplicationIds.nextResent()]', 'ownIds')],
  },
  {
    about: 'a further attempt followed the replay of a will',
    file: 'test/sim/devices/scripts.test',
    test: 'under its own id',
    edits: [edit('src/broker/mqtt/status/resends', '...ownIds, ', '')],
  },
  {
    about: 'a status outlasted the will of its connection',
    file: 'test/sim/devices/scripts.test',
    test: 'does not outlast the will',
    edits: [edit('src/broker/mqtt/session/repeated-will', 'if (isAllowed)', 'if (false)')],
  },
  {
    about:
      "a topic forgot the will of a connection with the next message, and took that connection's late status",
    file: 'test/sim/devices/scripts.test',
    test: 'is followed by the will of a persistent session',
    edits: [edit('src/storage/retain/retain', 'this.version >= WILL_ORDER_VERSION', 'false')],
  },
  {
    about: 'a will was retained again, but its subscribers kept the message that it had replaced',
    file: 'test/sim/devices/scripts.test',
    test: 'is followed by the will of a client that has returned',
    edits: [edit('src/broker/mqtt/session/repeated-will', 'if (isRetained) new', 'if (false) new')],
  },
  {
    about: 'a will followed its own repeat',
    file: 'test/sim/devices/scripts.test',
    test: 'clean subscriber once if its first attempt',
    edits: [edit('src/broker/mqtt/status/repeat', 'sent.add(lowestOf(ids));', '')],
  },
  {
    about: 'the second attempt at a will was taken for a new message',
    file: 'test/sim/devices/scripts.test',
    test: 'persistent subscriber once if its first attempt',
    edits: [edit('src/broker/mqtt/publish/retain-step', 'will.publishedAtMs = firstMs;', '')],
  },
  {
    about: 'a status that followed the end of a connection was taken for overtaken',
    file: 'test/unit/broker/mqtt/status/statuses.test',
    test: 'at QoS 1 that has followed its end',
    edits: [edit('src/broker/mqtt/status/checks', ' && wasSent', '')],
  },
  {
    about: 'a flush did not wait for a deferred insert',
    file: 'test/sim/devices/scripts.test',
    test: 'has waited for a shared group',
    edits: [edit('src/broker/mqtt/dispatch/inserts', 'this.deferred.set(publication, null);', '')],
  },
  {
    about: 'a group lost a message while its member lowered its QoS',
    file: 'test/sim/devices/scripts.test',
    test: 'returns and asks for QoS 0',
    edits: [edit('src/broker/mqtt/subscriptions/subscription-change', 'old.qos > 0', 'false')],
  },
  {
    about: 'a delayed retained message replaced a later status',
    file: 'test/sim/devices/scripts.test',
    test: 'nodes: 1',
    edits: [edit('src/storage/retain/request-times', '? plainFence(nowMs)', '? undefined')],
  },
  {
    about: "the delayed retained message of an old connection replaced the new connection's",
    file: 'test/sim/devices/scripts.test',
    test: 'does not replace that of the next connection',
    edits: [edit('src/storage/retain/fence', 'plainSkewMs: SKEW_MS', 'plainSkewMs: 1e9')],
  },
  {
    about: 'a retained message was ignored after the time had gone back',
    file: 'test/sim/devices/scripts.test',
    test: 'that is stored after the time has gone back',
    edits: [edit('src/storage/retain/request-times', 'this.hasGoneBack(request)', 'false')],
  },
  {
    about: 'a replay repeated a status that was stored behind a concurrent one',
    file: 'test/sim/devices/scripts.test',
    test: 'behind a concurrent one',
    edits: [edit('src/broker/mqtt/status/checks', ', check.liveDigest)', ')')],
  },
  {
    about: 'a replay repeated the first status of a topic',
    file: 'test/sim/devices/scripts.test',
    test: 'stored after a cut',
    edits: [edit('src/broker/mqtt/status/candidates', 'if (candidate.wasDelayed)', 'if (false)')],
  },
  {
    about: 'a repeat preceded the resent original of a QoS 2 status',
    file: 'test/sim/devices/scripts.test',
    test: 'only its first attempt was retained',
    edits: [edit('src/broker/mqtt/status/checks', 'publication.qos === 2', 'false')],
  },
  {
    about: 'a cut-off node queued an outdated repeat',
    file: 'test/sim/devices/scripts.test',
    test: '7 s queues no outdated repeat',
    edits: [edit('src/broker/mqtt/status/checks', 'hasTimedOut && verdict', 'false && verdict')],
  },
  {
    about: 'a status that an earlier connection had got was left to the queue',
    file: 'test/sim/devices/scripts.test',
    test: 'the next one a late will',
    edits: [edit('src/broker/mqtt/status/checks', 'watch.endedMs', '0')],
  },
  {
    about: 'a filter that gained an identifier left its RETAIN flag in the copy of another',
    file: 'test/unit/broker/mqtt/delivery/handover.test',
    test: 'gains an identifier',
    edits: [edit('src/broker/mqtt/delivery/handover', '|| old.hasOwnCopy !== now.hasOwnCopy', '')],
  },
  {
    about: 'a status that a slow lookup had found was not compared with the store again',
    file: 'test/sim/devices/scripts.test',
    test: 'at QoS 0 while a will is being stored',
    edits: [
      edit('src/broker/mqtt/retained/retained-feed', 'this.mayBeOutdated ||=', 'this.mayBeOutdated &&='),
    ],
  },
  {
    about: 'a session that changed an identifier during its return got messages twice',
    file: 'test/unit/broker/mqtt/delivery/qos0-paths.test',
    test: 'changes an identifier while it returns',
    edits: [edit('src/broker/mqtt/subscriptions/control', 'paths?.delaysChanges', 'false')],
  },
  {
    about: 'a will that had waited for a lone store replaced a later status',
    file: 'test/sim/devices/scripts.test',
    test: 'in the ring of a lone store',
    edits: [edit('src/storage/retain/request-times', 'isNewer(nowMs, fence.sentMs)', 'false')],
  },
  {
    about: 'a lookup that had skipped a stalled store was trusted',
    file: 'test/sim/devices/scripts.test',
    test: 'waits in a stalled store',
    edits: [edit('src/storage/retain/service', 'if (isPartial) writePartialMark(frame);', '')],
  },
  {
    about: 'a subscriber waited in vain for the second attempt of a will',
    file: 'test/unit/broker/mqtt/status/statuses.test',
    test: 'has dropped as a duplicate',
    edits: [edit('src/broker/mqtt/status/checks', 'check.expectedTick ||=', 'check.expectedTick =')],
  },
  {
    about: 'the delay of a first batch let an older connection take over',
    file: 'test/unit/broker/session-dict/links.test',
    test: 'tell the true age of a connection',
    edits: [edit('src/broker/session-dict/links', 'link.sequence === 0', 'false')],
  },
  {
    about: 'a CONNECT whose socket was closed ended a newer session',
    file: 'test/sim/devices/scripts.test',
    test: 'in the socket of a frozen node',
    edits: [edit('src/broker/mqtt/server/connect', 'unreadMs === 0', 'true')],
  },
  {
    about: 'at the end of a cut, the smaller side published the wills of healthy nodes',
    file: 'test/unit/broker/session-dict/wills.test',
    test: 'before the other has rejoined',
    edits: [edit('src/broker/session-dict/will-backup', 'if (wasCutOff)', 'if (false)')],
  },
  {
    about:
      'a clean start that had waited for a hung store ended the session that its client had begun elsewhere',
    file: 'test/unit/storage/inbox/gateway.test',
    test: 'does not let a clean start that was held up',
    edits: [
      edit(
        'src/storage/inbox/attach/claims',
        'context.nowMs() - request.nowMs > SUPERSEDED_RETRY_MS',
        'false',
      ),
      edit('src/storage/inbox/attach/claims', 'isNewer(otherMs, request.nowMs)', 'false'),
    ],
  },
  {
    about: 'a client that only listened was not told that its session had been detached during a partition',
    file: 'test/unit/storage/inbox/gateway.test',
    test: 'a detachment that it learns from the log',
    edits: [edit('src/storage/inbox/service/service', 'this.dispatcher.notifyLost(owner);', '')],
  },
  {
    about: 'a client that only listened was not told of a detachment that came with a snapshot',
    file: 'test/unit/storage/inbox/gateway.test',
    test: 'a detachment that it learns from a snapshot',
    edits: [edit('src/storage/inbox/push/pull-server', 'else context.lost(attachment);', '')],
  },
  {
    about: 'a SUBACK waited 5 s for a replaced match thread that had fallen silent',
    file: 'test/unit/broker/routes/interest.test',
    test: 'whose greeting came between the two notices',
    edits: [
      edit(
        'src/broker/routes/interest',
        '{ quietTicks, hasSentFrame }: HostStream',
        '{ quietTicks, isGreeted: hasSentFrame }: HostStream',
      ),
    ],
  },
  {
    about: 'a thread that paused while it looked up the receivers of a topic used the outdated answer',
    file: 'test/unit/broker/mqtt/routing/route-cache.test',
    test: 'must renew the lease before a thread that has paused',
    edits: [
      edit('src/broker/mqtt/publish/publisher', 'if (!this.router.cacheLease.isCurrent)', 'if (false)'),
    ],
  },
  {
    about: 'a host that had missed a leave was not told of it by the hosts that it asked',
    file: 'test/unit/cluster/underlay/view/view.test',
    test: 'has missed its leave and asks for a probe',
    edits: [edit('src/cluster/underlay/reception', 'joins.correct(message.target, 0, by, to);', '')],
  },
  {
    about: 'a host that was suspected during a partition was not asked to refute that afterwards',
    file: 'test/unit/cluster/underlay/view/view.test',
    test: 'from a partition is refuted',
    edits: [edit('src/cluster/underlay/view/view', 'if (awaitsPingReply) remind(member);', '')],
  },
  {
    about: 'the hosts with the data yielded to their emptied seed',
    file: 'test/unit/cluster/underlay/admission/conflicts.test',
    test: 'yields only if its own data has no replicas',
    edits: [
      edit('src/cluster/underlay/admission/conflicts', "kind === 'data' && identity.isReplicated", 'false'),
    ],
  },
  {
    about: 'the hosts with the data never found each other without their seed',
    file: 'test/unit/cluster/underlay/admission/conflicts.test',
    test: 'asks the members that it remembers',
    edits: [edit('src/cluster/underlay/joins/missing-stores', ', ...this.someOf(this.remembered)', '')],
  },
  {
    about: 'a message for a host reached its successor at the same address',
    file: 'test/unit/cluster/overlay/messages.test',
    test: 'do not reach its successor',
    edits: [edit('src/cluster/overlay/overlay', 'message.target === this.context.own', 'true')],
  },
  {
    about: 'a host lost sight of its own registrations while two halves were joined',
    file: 'test/unit/cluster/overlay/registry.test',
    test: 'stays visible when the other half',
    edits: [
      edit(
        'src/cluster/overlay/registry',
        'return this.registrations.get(name)?.stamp === stamp;',
        'return !this.withdrawals.recent.some(one => one.stamp >= stamp);',
      ),
    ],
  },
  {
    about: 'a leader forgot a follower whose window was full of lost appends, once the log was compacted',
    file: 'test/unit/storage/kv/raft/golden.test',
    test: 'compacted-window.txt',
    edits: [edit('src/storage/kv/raft/replication', 'wantSnapshot(core, follower); return;', 'return;')],
  },
  {
    about: 'entries counted as applied when the message that replaced them also committed their indexes',
    file: 'test/unit/storage/kv/replicated/raft-store.test',
    test: 'replaces the entries of a former leader',
    edits: [
      edit(
        'src/storage/kv/replicated/replica',
        'Math.min(appliedTo, kept)',
        'Math.min(appliedTo, log.lastIndex)',
      ),
    ],
  },
  {
    about: 'nobody retired a replica that was removed while its range was changing',
    file: 'test/unit/storage/kv/balance/balance.test',
    test: 'retires a replica that the leader no longer counts',
    edits: [edit('src/storage/kv/balance/redundant', 'leader.changing ||', 'replica.changing ||')],
  },
  {
    about:
      'a node that had seen only empty ranges restarted behind a partition, and bootstrapped a second one',
    file: 'test/unit/storage/store/relay/relay.test',
    test: 'lists every service ever seen bootstrapped',
    edits: [edit('src/storage/kv/balance/bootstrap', '!isEmpty || members.length > 1', '!isEmpty')],
  },
  {
    about: 'a store that had just started detached the clients of a peer whose host it had not seen yet',
    file: 'test/unit/storage/kv/balance/store-statuses.test',
    test: 'whose status arrives before its host',
    edits: [edit('src/storage/kv/balance/store-statuses', '&& known.seenHost === known.store.host', '')],
  },
  {
    about: 'the new half of a split waited for an election time-out',
    file: 'test/unit/storage/kv/replicated/transitions.test',
    test: 'needs no election time-out',
    edits: [edit('src/storage/kv/replicated/raft-store', 'this.repeatFirstCampaigns(nowMs);', '')],
  },
  {
    about: 'the new half of a split never got a leader, because most of its voters had skipped the split',
    file: 'test/unit/storage/kv/replicated/transitions.test',
    test: 'a majority of its voters has skipped the split',
    edits: [
      edit(
        'src/storage/kv/replicated/dispatch',
        'message.kind === MESSAGE.PRE_VOTE && !this.host.wasRestored()',
        'false',
      ),
    ],
  },
  {
    about: 'a publisher missed both filters of a client that swapped them between two probes',
    file: 'test/unit/broker/mqtt/routing/thread-filters.test',
    test: 'gets the message after one swap',
    edits: [
      edit(
        'src/broker/mqtt/routing/thread-filters',
        'if (version === topic.filtersVersion) return;',
        'return;',
      ),
    ],
  },
  {
    about: 'an UNSUBSCRIBE took effect before the SUBSCRIBE that preceded it',
    file: 'test/unit/broker/mqtt/subscriptions/filter-swap.test',
    test: 'if only the new filter goes through the match thread',
    edits: [
      edit(
        'src/broker/mqtt/subscriptions/unsubscribe',
        'return this.session.pendingSubscribes > 0;',
        'return false;',
      ),
    ],
  },
  {
    about: 'equal messages of one millisecond cancelled each other while a session left',
    file: 'test/unit/broker/mqtt/delivery/qos0-paths.test',
    test: 'the session leaves among them',
    edits: [edit('src/broker/mqtt/thread/fixed-delay', 'if (this.setTimer === undefined)', 'if (true)')],
  },
  {
    about: 'equal messages of one millisecond cancelled each other while a session returned',
    file: 'test/unit/broker/mqtt/delivery/qos0-paths.test',
    test: 'the session returns among them',
    edits: [edit('src/broker/mqtt/thread/fixed-delay', 'if (this.setTimer === undefined)', 'if (true)')],
  },
  {
    about: 'the store reordered equal messages of one millisecond when it inserted late copies',
    file: 'test/unit/broker/mqtt/delivery/qos0-paths.test',
    test: 'the session leaves among them',
    edits: [
      edit('src/storage/inbox/state/qos0-queues', '.reverse(), later, writer).reverse()', ', later, writer)'),
    ],
  },
  {
    about: 'a higher QoS lost equal messages of one millisecond',
    file: 'test/unit/broker/mqtt/delivery/handover.test',
    test: 'one millisecond across a higher QoS',
    edits: [edit('src/broker/mqtt/delivery/handover', 'store, gap,', 'store,')],
  },
  {
    about: 'a lower QoS lost equal messages of one millisecond',
    file: 'test/unit/broker/mqtt/delivery/handover.test',
    test: 'one millisecond across a lower QoS',
    edits: [edit('src/broker/mqtt/delivery/handover', 'hold, gap,', 'hold,')],
  },
  {
    about: 'a SUBSCRIBE overtook the later parts of a long UNSUBSCRIBE, which then removed its filter',
    file: 'test/unit/broker/mqtt/subscriptions/packet-order.test',
    test: 'the later parts of a long UNSUBSCRIBE',
    edits: [edit('src/broker/mqtt/subscriptions/control', 'this.isBlocked = true;', '')],
  },
  {
    about: 'the handover of a persistent session began before a pipelined subscription had its route',
    file: 'test/unit/broker/mqtt/subscriptions/filter-swap.test',
    test: 'if the handover of its persistent session',
    edits: [
      edit(
        'src/broker/mqtt/subscriptions/unsubscribe',
        'return this.session.pendingSubscribes > 0;',
        'return false;',
      ),
    ],
  },
  {
    about: "a tenant's quota counted the connections of another tenant that had got its entry",
    file: 'test/unit/broker/tenants/admissions.test',
    test: 'goes to another tenant while it is read',
    edits: [
      edit(
        'src/broker/tenants/admissions',
        'if (this.tables.releases === releases) return sum;',
        'return sum;',
      ),
    ],
  },
];

const OF_SIMULATOR: readonly Fault[] = [
  {
    about: 'the simulator did not split a datagram whose estimated size was too small',
    file: 'test/sim/underlay/world.test',
    test: 'splits a datagram',
    edits: [edit('test/support/sim/underlay/host', 'bytes > bytesMax && messages.length > 1', 'false')],
  },
  {
    about: 'the checker declared convergence while a host map still had the record of a dead host',
    file: 'test/sim/underlay/world.test',
    test: 'waits until no host map',
    edits: [edit('test/support/sim/underlay/world', '&& lagging().length === 0', '')],
  },
  {
    about: 'the checker counted a line that a sole voter had applied in a transaction which then failed',
    file: 'test/sim/ranges/ledger.test',
    test: 'forgets the lines of a sole voter',
    edits: [edit('test/support/sim/ranges/ledger', 'this.#truth.rollBack(this.#store, reader);', '')],
  },
  {
    about: 'the checker did not let an abandoned CONNECT at another node take the session',
    file: 'test/sim/sessions/front.test',
    test: 'lets only an abandoned CONNECT',
    edits: [edit('test/support/sim/sessions/front', '&& !isContested', '')],
  },
  {
    about: 'simulated nodes returned with their sessions after a survivor had recreated all of them',
    file: 'test/sim/disasters/scenarios.test',
    test: 'returns with its disk only if',
    edits: [
      edit('test/support/sim/disasters/scenarios', 'isOtherData(lostData[at]!, keptData, false)', 'false'),
    ],
  },
  {
    about: 'the checker did not add a slow link to a pause when it judged five seconds of silence',
    file: 'test/sim/interest/world.test',
    test: 'adds the delay of a slow link',
    edits: [edit('test/support/sim/interest/world', 'untilMs + this.slowestMs', 'untilMs')],
  },
  {
    about: "at the end of a pause, the simulator let the notice of a store's death overtake its frames",
    file: 'test/sim/interest/world.test',
    test: 'keeps the order of a source',
    edits: [
      edit(
        'test/support/sim/interest/thread',
        'if (waiting !== undefined)',
        'if (waiting !== undefined && this.isPaused)',
      ),
    ],
  },
];

export const FAULTS = [...OF_PRODUCT, ...OF_SIMULATOR, ...FORMAT_CHANGES];
