/**
 * The table of all exceptions that the oracle makes. deviations.ts describes its columns.
 *
 * - No allowance may be wider than its sentence in the manual. allowances.test.ts checks that the sentence is there, and runs
 *   the counter-tests.
 * - A search prints how often each allowance was used. Delete one that neither the simulator nor real nodes need.
 * - The first entry that applies counts as used. Entries that allow a number of copies therefore follow those that need none.
 */
import type { Allowance, Case, Circumstances, Delivery, Repeat } from './deviations.js';
import {
  areSeparated,
  attemptsOf,
  connectionAt,
  delayMsOf,
  isBefore,
  isCalm,
  isQueuedAtQos0,
  isSeparated,
  isStatus,
  isStoredFor,
  isWill,
  isWillOfLostNode,
  keyOf,
  laterConnections,
  orderOfSender,
  publishedAt,
  rootOf,
  roundAt,
  SAME_MOMENT_MS,
} from './facts.js';
import {
  type Arrival,
  type Connection,
  type History,
  type Message,
  messageOf,
  type Party,
  type Round,
} from './history.js';
import { SMALL_TENANT } from './plan.js';
import { CLEAN, cutBetween, killOf, lossOf, Scene, SHARED } from './scene.js';

const SMALL = { tenant: SMALL_TENANT } as const;
const TIMEOUTS = { hasTimeouts: true };
/** A node replays the missed statuses no sooner than this after a partition or a freeze. */
const REPLAY_MS = 5_000;

export const ALLOWANCES: readonly Allowance[] = [
  // -- Missing messages ----------------------------------------------------------------------------------------
  {
    name: 'separated-nodes',
    manual: [
      [
        'guarantees.md#what-clean-subscribers-miss',
        "From then on, clean subscribers on B miss the messages that are published on A, at every QoS. Messages that are in transit are also lost if the publisher's node dies.",
      ],
    ],
    excuses: { loss: it => isLive(it) && !isQueued(it) && crossesCut(it) },
    counterTest: but => {
      const node = but('both clients are on one node') ? 0 : 1;
      const scene = new Scene({}, { node, isPersistent: but('the message is stored') });
      scene.send();
      return scene.with(but('the fault concerns the third node') ? killOf(2) : cutBetween(0, 1));
    },
  },
  {
    name: 'delayed-will-from-separated-node',
    manual: [
      [
        'races.md#wills',
        "A delayed will waits in the storage, so another node than its client's may publish it. Clean subscribers miss the will if a network partition separates them from that node.",
      ],
    ],
    excuses: {
      loss: it =>
        isWill(it.message) &&
        delayMsOf(it.message) > 0 &&
        isLive(it) &&
        !isQueued(it) &&
        isSeparated(it.round, it.receiver.connections.at(-1)!.node),
    },
    counterTest: but => {
      const scene = new Scene({ node: 2 }, { isPersistent: but('the subscriber has a stored queue') });
      const will = scene.share({ retain: false, delaySeconds: but('the will has no delay') ? 0 : 1 });
      scene.end('cut').wait(1_000).see(will);
      return scene.with(but('the subscriber reaches all nodes') ? cutBetween(1, 2) : cutBetween(0, 1));
    },
  },
  {
    name: 'slow-consumer',
    manual: [['guarantees.md#limits', 'A subscriber that falls further behind loses messages.']],
    excuses: { loss: isCountedAsSlow, missedStatus: isCountedAsSlow },
    counterTest: but => {
      const scene = new Scene({ qos: 0 }, CLEAN);
      scene.send();
      if (but('more messages are missing than were counted')) scene.send();
      return scene.count(but('another node has counted the drop') ? 1 : 0, 'slow_consumer');
    },
  },
  {
    name: 'full-queue',
    manual: [
      ['guarantees.md#full-queues', 'A session whose queue has reached its limit misses new messages'],
    ],
    excuses: {
      loss: it =>
        hasSmallQueue(it) &&
        it.take(
          '',
          it.drops.reduce((sum, { queue_full = 0 }) => sum + queue_full, 0),
        ),
    },
    counterTest: but => {
      const tenant = but('the queue has room') ? {} : SMALL;
      const scene = new Scene(tenant, tenant);
      scene.send();
      if (but('more messages are missing than were counted')) scene.send();
      return scene.count(1, 'queue_full');
    },
  },
  {
    name: 'counts-end-with-node',
    manual: [['guarantees.md#dropped-messages', 'When a node is killed, its counts are lost']],
    excuses: { loss: it => hasSmallQueue(it) && it.round.endedNodes !== undefined },
    counterTest: but => {
      const tenant = but('the queue has room') ? {} : SMALL;
      const scene = new Scene(tenant, tenant);
      scene.send();
      return scene.with(but('the node has kept running') ? lossOf(0) : killOf(0));
    },
  },
  {
    name: 'attempts-counted-again',
    manual: [
      [
        'races.md#acknowledgements-and-counts',
        'During an outage or a shutdown, the broker may offer a message to a full queue more than once. Each attempt is counted as a drop.',
      ],
    ],
    excuses: { count: ({ round }) => round.hasOutage || round.endedNodes !== undefined },
    counterTest: but => {
      const scene = new Scene(SMALL, SMALL);
      scene.send();
      return scene.count(0, 'queue_full', 2).with(but('the nodes were only slow') ? TIMEOUTS : lossOf(2));
    },
  },
  {
    name: 'unread-disconnect',
    manual: [
      [
        'races.md#acknowledgements-and-counts',
        "The client's last QoS 0 messages are then lost, and its will can be published although it has sent DISCONNECT.",
      ],
    ],
    excuses: {
      noEffect: it => it.message.qos === 0 && !isWill(it.message) && mayBeUnread(it),
      falseWill: mayBeUnread,
    },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message was acknowledged') ? 1 : 0, node: 1 }, { qos: 2 });
      const will = scene.leaveWill({ topic: 'will/c' });
      scene.send();
      if (!but('the connection is still open')) scene.end('disconnect');
      return scene.receive(will).with({ endedNodes: [but('another node has stopped') ? 2 : 1] });
    },
  },
  {
    name: 'qos0-queue-after-lost-node',
    manual: [
      [
        'guarantees.md#qos-0-while-a-client-is-away',
        "If the client's node dies, the session misses QoS 0 messages until the cluster notices the failure.",
      ],
      [
        'guarantees.md#qos-0-while-a-client-is-away',
        "The session can also miss QoS 0 messages while a network partition separates the client's last node from another node.",
      ],
    ],
    excuses: { loss: missesQueueAfterLoss, missedStatus: missesQueueAfterLoss },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message has QoS 1') ? 1 : 0 }, { node: 1 })
        .withQueueQos0()
        .leave();
      scene.send();
      return scene.returnTo(0).with(killOf(but('another node has died') ? 2 : 1));
    },
  },
  {
    name: 'qos0-queue-without-store',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'The same happens if the store becomes unavailable while it records the disconnect.',
      ],
      [
        'guarantees.md#without-a-quorum',
        'Connected subscribers receive it. If it cannot be stored, it is counted as `store_unavailable`.',
      ],
    ],
    excuses: { loss: isRefusedByQueueStore, missedStatus: isRefusedByQueueStore },
    counterTest: but => {
      const scene = new Scene({ qos: 0 }, { node: 2 }).withQueueQos0().leave();
      scene.send();
      if (but('more messages are missing than were counted')) scene.send();
      scene.returnTo(2).count(but('another node has counted the drop') ? 1 : 0, 'store_unavailable');
      return scene.with(but('there was no outage') ? {} : cutBetween(0, 1));
    },
  },
  {
    name: 'qos0-queue-after-late-stop',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'A graceful shutdown that runs out of time loses the QoS 0 messages that it has not yet queued',
      ],
    ],
    excuses: { loss: missesQueueAfterStop, missedStatus: missesQueueAfterStop },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message has QoS 1') ? 1 : 0 }).withQueueQos0().leave();
      scene.send();
      const leavesSessionsTo = but('the stop has ended in time') ? undefined : 'next start';
      return scene.returnTo(0).with({ endedNodes: [0], leavesSessionsTo });
    },
  },
  {
    name: 'restore',
    manual: [
      ['backup.md#restore', 'A queued message that was delivered after the backup is delivered again.'],
      ['backup.md#restore', 'If a client resends such a message, it can be duplicated.'],
      ['backup.md#restore', 'Messages and wills that were published after the backup began may be missing.'],
    ],
    excuses: {
      noEffect: ({ history, round, message }) =>
        isWill(message)
          ? rootOf(message) === 'shared' && publishedAt(message) < (round.rewind?.to ?? -Infinity)
          : isRewound(history, message),
      retained: ({ history, kept }) => kept && isRestoredWill(history, kept),
      // Like any message, a will that is published during a backup may be in some queues and not in others.
      missedStatus: ({ round: { rewind }, message: { seenAt = 0 } }) =>
        rewind && rewind.from < seenAt && seenAt < rewind.to,
      staleStatus: ({ round }) => round.rewind !== undefined,
      order: ({ history, message, newer }) => isRewound(history, message) || isRewound(history, newer),
      // One copy comes from the restored queue, and one from a publisher whose QoS 2 packet id is forgotten.
      twice: it =>
        [it.previous, it.arrival].some(({ at }) => roundAt(it.history, at).rewind) && takeCopy(it, 2),
    },
    counterTest: but => {
      const scene = new Scene();
      const delivered = scene.send();
      scene.receive(delivered, delivered, delivered);
      if (but('a fourth copy comes')) scene.receive(delivered);
      scene.send({ sentAt: 120, acceptedAt: 130 });
      const from = but('the missing message was acknowledged before the backup') ? 135 : 125;
      return scene.with({
        rewind: but('it was sent after the restore') ? { from: 100, to: 110 } : { from, to: 140 },
      });
    },
  },

  // -- Retained messages ---------------------------------------------------------------------------------------
  {
    name: 'retained-qos0-without-store',
    manual: [
      [
        'guarantees.md#without-a-quorum',
        'Connected subscribers receive it. If it cannot be stored, it is counted as `store_unavailable`.',
      ],
    ],
    excuses: {
      retained: it => {
        const { qos, sentAt } = it.message;
        const round = roundAt(it.history, sentAt);
        // The count for a message of an earlier round was checked then.
        return (
          qos === 0 &&
          !isWill(it.message) &&
          round.hasOutage &&
          (round !== it.round || takeDrop(it, it.message.connection, '', 'store_unavailable'))
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message was acknowledged') ? 1 : 0 });
      scene.receive(scene.send({ retain: true })).with(but('there was no outage') ? {} : lossOf(0));
      return scene.count(but('another node has counted the drop') ? 1 : 0, 'store_unavailable');
    },
  },
  {
    name: 'retained-by-earlier-connection',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'Normally, the timeout is 750 ms. After it, the messages that were on their way can be reordered or duplicated.',
      ],
    ],
    excuses: {
      retained: ({ history, message, kept }) =>
        kept?.from === message.from &&
        rootOf(message) !== 'shared' &&
        kept.connection !== message.connection &&
        (kept.acceptedAt === undefined || kept.isResent) &&
        roundAt(history, message.sentAt).hasTimeouts,
    },
    counterTest: but => {
      const scene = new Scene();
      const older = scene.send({
        retain: true,
        ...(!but('the older one was acknowledged') && { acceptedAt: undefined }),
      });
      if (!but('both have one connection')) scene.reconnect();
      scene.receive(older, scene.send({ retain: true })).retain(older);
      return scene.with({ hasTimeouts: !but('no wait has timed out') });
    },
  },

  // -- Missing and false wills ---------------------------------------------------------------------------------
  {
    name: 'will-yields-to-return',
    manual: [
      [
        'guarantees.md#wills',
        'If a will is held up inside the broker, the broker still delivers it, unless the same client id has connected again.',
      ],
    ],
    excuses: {
      noEffect: ({ history, round, drops, message }) =>
        isWill(message) &&
        (delayMsOf(message) > 0 || !isCalm(round) || drops.some(({ superseded }) => superseded)) &&
        laterConnections(history, message).some(({ will }) => will!.sentAt <= (message.seenAt ?? Infinity)),
    },
    counterTest: but => {
      const scene = new Scene();
      const will = scene.share({ retain: false });
      scene.end('cut');
      if (but('another subscriber had got the will by then')) scene.see(will);
      if (!but('the client stays away')) scene.reconnect().share();
      return scene.with({ hasDelays: !but('nothing has delayed the will') });
    },
  },
  {
    name: 'will-yields-to-unanswered-connect',
    manual: [
      [
        'races.md#wills',
        'During an outage, a CONNECT can cancel a delayed will of its client even if that CONNECT is never answered.',
      ],
    ],
    excuses: {
      noEffect: ({ history, round, message }) =>
        isWill(message) &&
        rootOf(message) === 'shared' &&
        round.hasOutage &&
        history.messages
          .filter(one => one.from === message.from && isWill(one) && one.connection.readyAt === undefined)
          .some(({ sentAt }) => message.sentAt < sentAt && sentAt < (message.seenAt ?? -Infinity)),
    },
    counterTest: but => {
      const scene = new Scene();
      const will = scene.share();
      const connection: Connection = { node: 1 };
      const sentAt = but('the CONNECT has followed the will') ? 2000 : 50;
      connection.will = scene
        .end('cut')
        .send({ ...SHARED, connection, sentAt, acceptedAt: undefined }, 'offline');
      return scene
        .wait()
        .see(will)
        .retain(will)
        .with(but('there was no outage') ? { hasDelays: true } : lossOf(2));
    },
  },
  {
    name: 'interrupted-will',
    manual: [
      [
        'races.md#wills',
        "the will may already be retained and delivered to the connected subscribers, but never reach the queues of persistent sessions. The client's node then counts the will as `store_unavailable` or `superseded`",
      ],
    ],
    excuses: {
      loss: it =>
        !isLive(it) &&
        !isCalm(it.round) &&
        isWillOfReturnedClient(it) &&
        takeDrop(it, it.message.connection, it.receiver.profile.id, 'store_unavailable', 'superseded'),
    },
    counterTest: but => {
      const scene = new Scene({}, { isPersistent: !but('the subscriber has no stored queue') });
      const will = scene.share();
      scene
        .end('cut')
        .see(will)
        .with(but('there was no fault') ? {} : cutBetween(1, 2));
      if (!but('the client stays away')) scene.reconnect().share();
      if (!but('the topic ends with a false status')) scene.retain(will);
      if (but('the drop is not counted')) return scene;
      return scene.count(but('another node has counted the drop') ? 1 : 0, 'store_unavailable');
    },
  },
  {
    name: 'will-interrupted-by-kill',
    manual: [
      [
        'races.md#wills',
        "This happens if a shutdown, a failure or a slow disk interrupts its publication, and the will's client reconnects in the meantime. The broker then does not finish publishing the will",
      ],
    ],
    excuses: {
      noEffect: it => it.message.connection.node === it.round.killedNode && isWillOfReturnedClient(it),
    },
    counterTest: but => {
      const scene = new Scene({ node: 2 });
      const will = scene.share();
      scene.end('cut').see(will).retain(will);
      if (!but('the client stays away')) scene.reconnect().share();
      return scene.with(killOf(but('another node was killed') ? 1 : 2));
    },
  },
  {
    name: 'clean-will-without-backup',
    manual: [
      [
        'guarantees.md#when-a-node-dies-clean-sessions',
        'If a standalone node is killed, the wills of its clean sessions are lost.',
      ],
      [
        'races.md#wills',
        "The will can be lost if the client's node dies just after the client has connected, or if both the client's node and the node with the copy die.",
      ],
    ],
    excuses: {
      noEffect: ({ round, message }) =>
        isCleanWill(message) && round.losesCleanWills && hasEnded(round, message.connection),
    },
    counterTest: but => {
      const scene = new Scene({ isPersistent: but('the session is persistent') });
      const { online } = scene.announce();
      scene
        .receive(online)
        .retain(online)
        .end('broker')
        .with(killOf(but('another node was killed') ? 1 : 0));
      return scene.with({ losesCleanWills: !but('a second node had the will') });
    },
  },
  {
    name: 'will-in-grace',
    manual: [
      [
        'guarantees.md#the-grace-after-a-nodes-death',
        'After a graceful shutdown, the grace period is a minute: clients with persistent sessions have that long to reconnect before their wills are published.',
      ],
      [
        'guarantees.md#the-grace-after-a-nodes-death',
        'A client with a persistent session also has a minute to reconnect if its node disconnects it because of a network partition or an unavailable store.',
      ],
    ],
    excuses: {
      noEffect: ({ round, message }) =>
        isWill(message) &&
        message.from.isPersistent &&
        message.seenAt === undefined &&
        round.defersWills &&
        !round.awaitsWills,
    },
    counterTest: but => {
      const scene = new Scene({ isPersistent: !but('the session is clean') });
      const { will, online } = scene.announce();
      scene.receive(online).retain(online).end('broker');
      if (but('another subscriber has got the will')) scene.see(will);
      return scene.with({ endedNodes: [0], defersWills: true, awaitsWills: but('the minute is over') });
    },
  },
  {
    name: 'clean-will-at-stop',
    manual: [
      [
        'guarantees.md#when-a-node-is-stopped',
        'is published by another node unless the client reconnects within a minute. It is dropped if no other node keeps running',
      ],
    ],
    excuses: {
      noEffect: ({ round, message }) =>
        isCleanWill(message) &&
        !message.retain &&
        message.seenAt === undefined &&
        round.defersWills &&
        hasEnded(round, message.connection),
    },
    counterTest: but => {
      const scene = new Scene(CLEAN);
      const will = scene.share({ retain: but('the will is retained') });
      if (but('another subscriber has got the will')) scene.see(will);
      return scene
        .end('broker')
        .with({ endedNodes: [but('another node has stopped') ? 1 : 0], defersWills: true });
    },
  },
  {
    name: 'will-of-lost-node',
    manual: [
      [
        'races.md#wills',
        'If the other nodes have declared a node dead, they can publish the will of a client whose DISCONNECT reached only that node.',
      ],
    ],
    excuses: {
      falseWill: ({ history, message }) =>
        message.connection.end === 'disconnect' && isWillOfLostNode(history, message),
    },
    counterTest: but => {
      const scene = new Scene(CLEAN);
      const will = scene.leaveWill({ topic: 'will/c' });
      if (!but('the connection is still open')) scene.end('disconnect');
      return scene.receive(will).with(lossOf(but('another node was given up') ? 1 : 0));
    },
  },

  // -- Statuses ------------------------------------------------------------------------------------------------
  {
    name: 'no-repeat-for-ended-connection',
    manual: [
      [
        'races.md#statuses',
        "If the subscriber has disconnected, the broker adds the repeat to the session's queue, at QoS 1 or 2. The repeat is lost if the subscriber's node stops before it has queued the repeat.",
      ],
    ],
    excuses: {
      staleStatus: it => {
        const { receiver, round, last } = it;
        const connection = connectionAt(receiver, last.at);
        return connection !== receiver.connections.at(-1) && (isLive(it) || hasEnded(round, connection));
      },
    },
    counterTest: but => {
      const scene = new Scene({}, { qos: but('the repeat can be queued') ? 1 : 0 });
      const { will } = scene.announce();
      const { online } = scene.reconnect().announce();
      scene
        .receive(online, will)
        .retain(online)
        .with({ endedNodes: [2] });
      return but('the subscriber has stayed connected') ? scene : scene.returnTo(1);
    },
  },
  {
    name: 'will-of-changed-client-id',
    manual: [
      [
        'guarantees.md#devices-that-change-their-client-ids',
        'The will of the old connection then replaces the new "online" message, as on any MQTT broker.',
      ],
    ],
    excuses: {
      status: ({ history, message, kept }) =>
        hidesItsReturn(history, message) && kept && isWillOfLostNode(history, kept),
    },
    counterTest: but => willBehindNewId(but).with(killOf(but('another node was killed') ? 0 : 2)),
  },
  {
    name: 'late-will-of-throttled-connection',
    manual: [
      [
        'races.md#statuses',
        'The broker does not read the socket of a client that exceeds a rate limit, so it also notices late that this connection has ended.',
      ],
    ],
    excuses: {
      status: ({ history, message, kept }) =>
        hidesItsReturn(history, message) &&
        kept &&
        isWill(kept) &&
        kept.seenAt! > message.sentAt &&
        history.rounds.some(({ limitsRate }) => limitsRate),
    },
    counterTest: but => willBehindNewId(but).with({ limitsRate: !but('no rate is limited') }),
  },
  {
    name: 'will-due-again',
    manual: [
      [
        'races.md#statuses',
        'In a cluster, this holds even if the node had already begun to publish the will',
      ],
    ],
    excuses: { retained: ({ history, message, kept }) => kept && isDueAgain(history, kept, message) },
    counterTest: but => {
      const scene = new Scene();
      const will = scene.share();
      const command = scene.end('cut').receive(will).wait().sendOther(SHARED, true);
      return scene
        .receive(command)
        .retain(will)
        .with(lossOf(but('another node was given up') ? 1 : 0));
    },
  },
  {
    name: 'status-read-after-its-will',
    manual: [
      [
        'races.md#statuses',
        'If another client has retained a message on the topic in the meantime, the late status replaces that message, and the will is not retained again.',
      ],
    ],
    excuses: { retained: ({ history, kept }) => kept && isReadAfterItsWill(history, kept) },
    counterTest: but => {
      const scene = new Scene({ node: 2 });
      const will = scene.share();
      const status = scene.send({ ...SHARED, acceptedAt: undefined });
      if (but('the node has read the status before it froze')) scene.see(status);
      scene.receive(will);
      if (!but('no other client has used the topic')) scene.receive(scene.sendOther(SHARED));
      scene.receive(status).end('broker').retain(status);
      return scene.with({ ...lossOf(2), stalledNodes: but('the node was only cut off') ? [] : [2] });
    },
  },

  // -- Repeats -------------------------------------------------------------------------------------------------
  {
    name: 'connector-repeats',
    manual: [['sinks.md#guarantees', 'QoS 1 and 2 messages reach the target at least once.']],
    excuses: { twice: ({ receiver }) => receiver.isConnector },
    counterTest: but => {
      const scene = new Scene();
      const message = scene.send();
      Object.assign(scene.receiver, { isConnector: !but('the receiver is a client') });
      return scene.receive(message, message);
    },
  },
  {
    name: 'redelivery',
    manual: [
      [
        'guarantees.md#delivery-and-order',
        'When a persistent session resumes, the broker sends its unacknowledged messages again, with the DUP flag.',
      ],
    ],
    excuses: {
      twice: it => {
        const { receiver, message, arrival, before } = it;
        if (isLive(it) || Math.min(message.qos, receiver.profile.qos) !== 1 || !arrival.isDup) return false;
        // Each copy that an earlier connection has got can come once on this one.
        const copies = before.filter(({ payload }) => payload === message.payload);
        const here = copies.filter(({ at }) => !hasReconnected(receiver, at, arrival.at)).length;
        return here < copies.length - here;
      },
    },
    counterTest: but => {
      const qos = but('it has QoS 2') ? 2 : 1;
      const scene = new Scene({ qos }, { qos });
      const message = scene.send();
      const copy = { ...message, isDup: !but('the copy lacks DUP') };
      scene.receive(message);
      if (!but('the subscriber has stayed connected')) scene.returnTo(1);
      return but('a third copy comes') ? scene.receive(copy, copy) : scene.receive(copy);
    },
  },
  {
    name: 'status-repeat',
    manual: [
      [
        'guarantees.md#wills',
        'The broker corrects this by sending the latest status to that subscriber again, normally within two seconds. It does so even at QoS 2. However, it sends no correction if the subscriber has already received a newer message on the same topic.',
      ],
      [
        'races.md#statuses',
        'If a publisher resends an unacknowledged status, the topic retains that status again, even at QoS 2.',
      ],
    ],
    excuses: {
      twice: ({ history, message, before }) => corrects(history, message, messagesOf(history, before)),
    },
    counterTest: but => {
      const scene = new Scene();
      const older = scene.sendOther({ ...SHARED, retain: !but('the older message is not retained') });
      scene.wait().share({ retain: !but('the message is no status') });
      const status = scene.send(SHARED);
      scene.receive(status, older).wait();
      if (but('a later message has come')) scene.receive(scene.sendOther({ ...SHARED, retain: false }));
      if (but('a third copy comes')) scene.receive(status);
      return scene.receive(status).retain(status);
    },
  },
  {
    name: 'status-repeat-behind-unnoted-message',
    manual: [
      [
        'races.md#statuses',
        'If the subscriber received the newer message outside those ten minutes, before the first status on its connection, or on another connection, the broker does not know of it, and may still send the repeat.',
      ],
    ],
    excuses: {
      twice: ({ history, receiver, message, arrival, before }) => {
        const all = messagesOf(history, before);
        const first = before.findIndex(
          ({ at }, index) => all[index]!.retain && !hasReconnected(receiver, at, arrival.at),
        );
        const noted = all.filter((one, index) => one.retain || (first >= 0 && index > first));
        return noted.length < all.length && corrects(history, message, noted);
      },
    },
    counterTest: but => {
      const scene = new Scene();
      const older = scene.sendOther(SHARED, true);
      scene.wait().share();
      const status = scene.send(SHARED);
      const later = scene
        .receive(status)
        .wait()
        .send({ ...SHARED, retain: false });
      if (!but('the connection has got the status itself')) scene.returnTo(1);
      if (but('the later message has followed a status')) scene.receive(older, later);
      else scene.receive(later, older);
      return scene.receive(status).retain(status);
    },
  },
  {
    name: 'status-repeat-behind-lost-status',
    manual: [
      [
        'races.md#statuses',
        'If a node is killed after it has delivered an unacknowledged status but before that status is stored, the topic keeps its previous status. The broker may then repeat the previous status to a subscriber that has received the lost one.',
      ],
    ],
    excuses: {
      twice: ({ history, round, message, before }) => {
        const isLost = ({ acceptedAt, connection, sentAt }: Message) =>
          acceptedAt === undefined && connection.node === round.killedNode && sentAt > message.sentAt;
        const all = messagesOf(history, before);
        const stored = all.filter(one => !isStatus(one) || isWill(one) || !isLost(one));
        return stored.length < all.length && corrects(history, message, stored);
      },
    },
    counterTest: but => {
      const scene = new Scene({ qos: 0 });
      const older = scene.sendOther(SHARED, true);
      scene.wait().leaveWill(SHARED);
      const status = scene.send(SHARED);
      const isStored = but('the later status was acknowledged');
      const lost = scene.wait().send({ ...SHARED, ...(!isStored && { acceptedAt: undefined }) });
      scene.receive(status, lost).end('broker').returnTo(0);
      if (!but('no older status has come')) scene.receive(older);
      return scene
        .receive(status)
        .retain(isStored ? lost : status)
        .with(killOf(but('another node was killed') ? 1 : 0));
    },
  },
  {
    name: 'status-repeat-behind-refused-status',
    manual: [
      [
        'races.md#statuses',
        'A status that the broker refuses during an outage can still reach subscribers. Until its publisher sends it again, the topic keeps its previous status, and the broker may repeat that one to these subscribers.',
      ],
    ],
    excuses: {
      twice: ({ history, round, message, before }) => {
        const all = messagesOf(history, before);
        const last = all.at(-1)!;
        const stored = all.filter(one => one !== last);
        return round.hasOutage && isStatus(last) && last.isRefused && isLatestOf(history, message, stored);
      },
    },
    counterTest: but => {
      const scene = new Scene();
      const { will } = scene.announce();
      const { online } = scene.reconnect().announce();
      if (!but('the later status was acknowledged'))
        Object.assign(online, { acceptedAt: undefined, isRefused: true });
      scene.receive(will, online, will);
      if (but('a third copy comes')) scene.receive(will);
      return scene
        .receive(scene.send({ topic: online.topic, retain: true }, 'online'))
        .retain(online)
        .with({ hasOutage: !but('there was no outage') });
    },
  },
  {
    name: 'status-repeat-behind-false-will',
    manual: [
      [
        'races.md#statuses',
        'If the other nodes publish the will of a client whose DISCONNECT did not reach them, that will can count as older than a status that the client published during the partition. The broker may then repeat that status after the will.',
      ],
    ],
    excuses: {
      twice: it => {
        const { history, round, message, previous, before } = it;
        const { will, end } = message.connection;
        const others = messagesOf(history, before).filter(one => one !== will);
        return (
          end === 'disconnect' &&
          message.sentAt > round.beganAt &&
          before.some(({ payload, at }) => payload === will?.payload && at > previous.at) &&
          isWillOfLostNode(history, will!) &&
          isLatestOf(history, message, others)
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ ...CLEAN, node: 2, qos: 0 });
      const will = scene.share();
      const status = scene.send(SHARED);
      scene.receive(status).end(but('the connection has broken') ? 'cut' : 'disconnect');
      if (!but('the will has not come')) scene.receive(will);
      if (but('a newer message has come'))
        scene.receive(scene.wait().sendOther({ ...SHARED, retain: false }));
      if (but('a third copy comes')) scene.receive(status);
      return scene.receive(status).retain(status).with(lossOf(2));
    },
  },
  {
    name: 'replay-to-returned-subscriber',
    manual: [
      [
        'races.md#statuses',
        'A client that has subscribed or reconnected in the meantime can therefore receive a status twice.',
      ],
    ],
    excuses: {
      twice: it => {
        const { node } = connectionAt(it.receiver, it.arrival.at);
        // The replay can outlast a round.
        const earlier = roundAt(it.history, Math.max(it.previous.at, it.arrival.at - REPLAY_MS));
        const wasUnreachable = [it.round, earlier].some(
          round => isSeparated(round, node) || round.stalledNodes?.includes(node),
        );
        return isLive(it) && wasUnreachable && followsReconnect(it) && isLatestStatus(it);
      },
    },
    counterTest: but => {
      const scene = new Scene({}, CLEAN);
      const { online } = scene.announce();
      const cut = cutBetween(but('the cut concerns other nodes') ? 0 : 1, 2);
      const freeze = { hasDelays: true, stalledNodes: [2] };
      scene
        .receive(online)
        .retain(online)
        .with(but('another node was frozen instead') ? freeze : cut);
      if (!but('the subscriber has stayed connected')) scene.returnTo(1);
      scene.history.rounds.push({ beganAt: 1_000 });
      scene.wait(but('the fault has ended long before') ? 6_000 : 5_000);
      return but('a third copy comes') ? scene.receive(online, online) : scene.receive(online);
    },
  },
  {
    name: 'replay-of-first-status',
    manual: [
      [
        'races.md#statuses',
        'If the first status of a topic reaches a subscriber across a network partition, but is stored only later, that subscriber can receive the status again after the partition, even if it has stayed connected.',
      ],
    ],
    excuses: {
      twice: it => {
        const { round, receiver, message, previous, before } = it;
        const { acceptedAt = Infinity, connection } = message;
        return (
          isLive(it) &&
          isStatus(message) &&
          before.length === 1 &&
          acceptedAt > previous.at &&
          areSeparated(round, connection.node, connectionAt(receiver, previous.at).node)
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ node: 2, qos: 2 }, CLEAN);
      scene.leaveWill(SHARED);
      if (but('the topic has had a status')) scene.receive(scene.send(SHARED));
      const status = scene.send({ ...SHARED, ...(!but('it was stored at once') && { acceptedAt: 5_000 }) });
      if (but('a third copy comes')) scene.receive(status);
      return scene
        .receive(status, status)
        .retain(status)
        .with(cutBetween(but('the cut concerns other nodes') ? 1 : 0, 2));
    },
  },
  {
    name: 'slow-reconnect-of-subscriber',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'Normally, the timeout is 750 ms. After it, the messages that were on their way can be reordered or duplicated.',
      ],
    ],
    excuses: {
      twice: it => isLive(it) && followsReconnect(it) && it.round.hasTimeouts,
      order: it => isLive(it) && hasReturnedSlowly(it, it.message.sentAt, it.at),
    },
    counterTest: but => {
      const scene = new Scene({}, { isPersistent: but('the messages are stored') });
      const [first, second] = [scene.send(), scene.send()];
      scene.receive(second);
      if (!but('the subscriber has stayed connected')) scene.returnTo(1);
      if (but('a third copy comes')) scene.receive(second);
      return scene.receive(second, first).with({ hasTimeouts: !but('no wait has timed out') });
    },
  },
  {
    name: 'clean-start-after-stall',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'A client that starts a clean session on that node just as the stall ends can receive those messages, even if its previous session has already received them.',
      ],
    ],
    excuses: {
      twice: it => {
        const { history, round, receiver, message, arrival } = it;
        const { node, readyAt } = connectionAt(receiver, arrival.at);
        if (receiver.profile.isPersistent || !round.stalledNodes?.includes(node)) return false;
        // Each attempt of the publisher has piled up.
        const resends = readyAt! > message.sentAt ? attemptsOf(history, message).length - 1 : 0;
        return followsReconnect(it) || takeCopy(it, resends);
      },
    },
    counterTest: but => {
      const scene = new Scene({}, { isPersistent: but('the session is persistent') });
      const message = scene.send();
      scene.resend(message).receive(message, message);
      if (!but('the subscriber has stayed connected')) scene.returnTo(1);
      scene.receive(message, message);
      if (but('a fifth copy comes')) scene.receive(message);
      return scene.with({ hasDelays: true, stalledNodes: [but('another node has stalled') ? 0 : 1] });
    },
  },
  {
    name: 'resent-status-behind-its-repeat',
    manual: [
      [
        'races.md#statuses',
        "A subscriber with a persistent session can then receive the status twice: once as the broker's repeat, and once because the publisher resends the unacknowledged original.",
      ],
    ],
    excuses: {
      twice: ({ history, round, message, previous, before }) => {
        if (!message.isResent || !isStatus(message) || !round.hasOutage) return false;
        // Each earlier copy has followed another retained message, so it can have been a repeat.
        const since = before.filter(({ at }) => message.sentAt < at && at <= previous.at);
        const earlier = messagesOf(history, since);
        return earlier.every(
          (one, at) => one !== message || (earlier[at - 1] !== message && earlier[at - 1]?.retain),
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ qos: 2 });
      const [oldest, older] = [scene.sendOther(SHARED), scene.sendOther(SHARED)];
      const isEarly = but('the first copy follows no late message');
      if (isEarly) scene.receive(oldest);
      scene.leaveWill(SHARED);
      const status = scene.send(SHARED);
      if (!isEarly) scene.receive(oldest);
      scene.receive(status, older);
      if (but('a further copy comes')) scene.receive(status);
      return scene
        .resend(status)
        .receive(status, status)
        .retain(status)
        .with({ hasOutage: !but('there was no outage') });
    },
  },
  {
    name: 'resent-qos1',
    manual: [
      [
        'guarantees.md#delivery-and-order',
        'If a publisher reconnects and resends a message, subscribers can receive it once more.',
      ],
    ],
    excuses: {
      twice: it => it.message.qos === 1 && takeCopy(it, attemptsOf(it.history, it.message).length - 1),
    },
    counterTest: but => {
      const scene = new Scene({ qos: but('it has QoS 2') ? 2 : 1 });
      const message = scene.send();
      if (!but('it was sent once')) scene.resend(message);
      if (but('a third copy comes')) scene.receive(message);
      return scene.receive(message, message);
    },
  },
  {
    name: 'resent-qos2-to-live-subscriber',
    manual: [
      [
        'races.md#acknowledgements-and-counts',
        'If a publisher resends a QoS 2 message because its connection broke before the PUBREC, a subscriber with a clean session or a QoS 0 subscription can receive a duplicate.',
      ],
    ],
    excuses: {
      twice: it =>
        it.message.qos === 2 && isLive(it) && takeCopy(it, attemptsOf(it.history, it.message).length - 1),
    },
    counterTest: but => {
      const scene = new Scene({ qos: 2 }, { qos: 2, isPersistent: but('the subscriber has a stored queue') });
      const message = scene.send();
      if (!but('it was sent once')) scene.resend(message);
      if (but('a third copy comes')) scene.receive(message);
      return scene.receive(message, message);
    },
  },
  {
    name: 'replaced-link',
    manual: [
      [
        'races.md#acknowledgements-and-counts',
        'If the link between two nodes is reset before the receiving node has confirmed a QoS 1 message, the sending node sends the message again.',
      ],
    ],
    excuses: {
      twice: it =>
        it.message.qos === 1 &&
        isLive(it) &&
        crossesCut(it, connectionAt(it.receiver, it.arrival.at)) &&
        takeCopy(it),
    },
    counterTest: but => {
      const qos = but('it has QoS 0') ? 0 : but('it has QoS 2') ? 2 : 1;
      const scene = new Scene({ qos }, { node: 1, qos: but('it is stored') ? 1 : 0 });
      const message = scene.send();
      if (but('a third copy comes')) scene.receive(message);
      return scene.receive(message, message).with(cutBetween(0, but('another link was cut') ? 2 : 1));
    },
  },
  {
    name: 'will-attempt-after-reconnect',
    manual: [
      [
        'races.md#wills',
        'The subscriber has a clean session or a QoS 0 subscription, and reconnects between the two attempts.',
      ],
    ],
    excuses: {
      twice: it => {
        const { history, round, receiver, message, previous, arrival } = it;
        // The first attempt may only have retained the will, so that its first copy is a repeat.
        const attemptAt = Math.min(previous.at, message.connection.endedAt ?? Infinity);
        return (
          isWill(message) &&
          isLive(it) &&
          (hasEnded(round, message.connection) || isWillOfLostNode(history, message)) &&
          (hasReconnected(receiver, attemptAt, arrival.at) ||
            connectionAt(receiver, arrival.at).readyAt! > attemptAt) &&
          takeCopy(it)
        );
      },
    },
    counterTest: but => {
      const scene = new Scene(
        { node: 2, qos: 2 },
        { isPersistent: but('the subscriber has a stored queue') },
      );
      const will = scene.leaveWill({ topic: 'will/c' });
      const isEarly = but('the subscriber has reconnected before the first attempt');
      if (isEarly) scene.returnTo(0);
      scene.end('broker').receive(will);
      if (!but('the subscriber has stayed connected') && !isEarly) scene.returnTo(0);
      if (but('a third copy comes')) scene.receive(will);
      return scene.receive(will).with({ endedNodes: [but('another node has ended') ? 1 : 2] });
    },
  },
  {
    name: 'clean-will-from-backup',
    manual: [
      [
        'races.md#wills',
        "The will can be published twice if the client's node dies after publishing it, but before the stores have confirmed it. The will can also be published twice if the node with the copy dies, or during a network partition.",
      ],
    ],
    excuses: { twice: it => isCleanWill(it.message) && hasLostBackup(it) && takeCopy(it) },
    counterTest: but => {
      const scene = new Scene({ qos: 2, isPersistent: but('the session is persistent') }, { qos: 2 });
      const will = scene.leaveWill({ topic: 'will/c' });
      scene.end('cut').receive(will, will);
      if (but('a third copy comes')) scene.receive(will);
      const willBackups = new Map([[will.payload, but('the killed node did not have the backup') ? 1 : 2]]);
      return scene.with({
        ...(but('a link of other nodes was cut') ? cutBetween(1, 2) : killOf(2)),
        willBackups,
      });
    },
  },
  {
    name: 'replay-of-clean-will',
    manual: [
      [
        'races.md#statuses',
        "If another node has meanwhile published its copy of a clean session's retained will, even a subscriber that stayed connected can receive that will a third time.",
      ],
    ],
    excuses: {
      twice: it =>
        isCleanWill(it.message) &&
        isWillOfLostNode(it.history, it.message) &&
        !hasEnded(it.round, it.message.connection) &&
        isLatestStatus(it) &&
        takeCopy(it),
    },
    counterTest: but => {
      const scene = new Scene({ ...CLEAN, node: 2, qos: 2 }, { qos: 2 });
      const will = scene.share({ retain: !but('the will is not retained') });
      scene
        .end('cut')
        .receive(will, will, will)
        .with(but('its node was killed') ? killOf(2) : lossOf(2));
      if (but('a fourth copy comes')) scene.receive(will);
      return will.retain ? scene.retain(will) : scene;
    },
  },
  {
    name: 'replay-of-will-of-changed-client-id',
    manual: [
      [
        'guarantees.md#devices-that-change-their-client-ids',
        'The will of the old connection then replaces the new "online" message, as on any MQTT broker.',
      ],
      ['races.md#statuses', 'even a subscriber that stayed connected can receive that will a third time.'],
    ],
    excuses: {
      twice: it =>
        hidesItsReturn(it.history, it.message) &&
        isWillOfLostNode(it.history, it.message) &&
        !hasEnded(it.round, it.message.connection) &&
        it.before.at(-1) === it.previous &&
        takeCopy(it),
    },
    counterTest: but => {
      const hasAssignedId = !but('the device keeps its id');
      const scene = new Scene({ ...CLEAN, node: 2, qos: 2, hasAssignedId }, { qos: 2 });
      Object.assign(scene.history, { namesStatusTopics: but('wills.deviceTopics names the topic') });
      const first = scene.announce();
      scene.receive(first.online).end('cut').receive(first.will);
      const { online } = scene.reconnect().announce();
      scene.receive(online, first.will, first.will);
      if (but('a fourth copy comes')) scene.receive(first.will);
      return scene.retain(first.will).with(but('its node was killed') ? killOf(2) : lossOf(2));
    },
  },
  {
    name: 'clean-will-after-late-stop',
    manual: [
      [
        'races.md#wills',
        'If a node runs out of time or is killed during its shutdown, while it is publishing the will of a clean session, that will can be published twice.',
      ],
    ],
    excuses: {
      twice: it =>
        isCleanWill(it.message) &&
        it.round.leavesSessionsTo === 'other nodes' &&
        hasEnded(it.round, it.message.connection) &&
        takeCopy(it),
    },
    counterTest: but => {
      const scene = new Scene({ isPersistent: but('the session is persistent') });
      const will = scene.leaveWill({ topic: 'will/c' });
      scene
        .end('broker')
        .receive(will, will)
        .with({ endedNodes: [but('another node has stopped') ? 1 : 0] });
      if (but('a third copy comes')) scene.receive(will);
      return scene.with({ leavesSessionsTo: but('the node is alone') ? 'next start' : 'other nodes' });
    },
  },
  {
    name: 'queued-status-repeat',
    manual: [
      [
        'races.md#statuses',
        "If a node or a store was slow, the broker may queue a repeat of a status that is already in the session's queue.",
      ],
      ['races.md#statuses', 'This can happen once for each time that the subscriber has reconnected.'],
    ],
    excuses: {
      twice: it =>
        it.receiver.profile.isPersistent &&
        Boolean(it.previous.qos || it.arrival.qos) &&
        hasReturnedSlowly(it, it.round.beganAt, it.arrival.at) &&
        isLatestStatus(it) &&
        takeCopy(it, it.receiver.connections.filter(({ readyAt }) => readyAt! > it.round.beganAt).length),
    },
    counterTest: but => {
      const scene = new Scene({ qos: but('all copies have QoS 0') ? 0 : 1 });
      const { online } = scene.announce();
      if (!but('the subscriber has reconnected only once')) scene.returnTo(0);
      if (but('a fourth copy comes')) scene.receive(online);
      return scene
        .returnTo(0)
        .receive(online, online, online)
        .retain(online)
        .with({ hasTimeouts: !but('no wait has timed out') });
    },
  },
  {
    name: 'status-repeat-behind-resent-qos2',
    manual: [
      [
        'races.md#statuses',
        'If the broker resends a status at QoS 2 after a reconnect, it cannot know whether the subscriber discards that copy as a duplicate. It therefore repeats the latest status, which the subscriber may already have.',
      ],
    ],
    excuses: {
      twice: it => {
        const { history, round, receiver, message, arrival, before } = it;
        const mayBeResent = ({ at, qos, payload }: Arrival) =>
          qos === 2 &&
          at > round.beganAt &&
          hasReconnected(receiver, at, arrival.at) &&
          payload !== message.payload &&
          messageOf(history, payload)!.retain;
        return (
          receiver.profile.isPersistent && before.some(mayBeResent) && isLatestStatus(it) && takeCopy(it)
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ qos: 0 }, { qos: 2 });
      const { will } = scene.announce();
      scene.end('cut').receive({ ...will, qos: but('the older status has QoS 1') ? 1 : 2 });
      if (!but('the subscriber has stayed connected')) scene.returnTo(0);
      const { online } = scene.reconnect().announce();
      if (but('a third copy comes')) scene.receive(online);
      return scene.receive(online, online).retain(online);
    },
  },
  {
    name: 'repeat-of-resent-qos2-status',
    manual: [
      [
        'races.md#statuses',
        'If the broker resends a status at QoS 2 after a reconnect, it cannot know whether the subscriber discards that copy as a duplicate.',
      ],
    ],
    excuses: {
      twice: it => {
        const { history, receiver, previous, before } = it;
        // If the subscriber had discarded the resent status, it would be left with this message.
        const older = before[before.indexOf(previous) - 1];
        return (
          previous.qos === 2 &&
          previous.isDup &&
          older !== undefined &&
          messageOf(history, older.payload)!.retain &&
          !hasReconnected(receiver, older.at, previous.at) &&
          isLatestStatus(it) &&
          takeCopy(it)
        );
      },
    },
    counterTest: but => {
      const scene = new Scene({ qos: 1 }, { qos: 2 });
      const { will, online } = scene.announce();
      const isEarly = but('the previous connection has got the older status');
      if (isEarly) scene.receive(online);
      scene.end('cut').returnTo(0);
      if (!isEarly) scene.receive(online);
      scene.receive({ ...will, qos: but('it has QoS 1') ? 1 : 2, isDup: !but('it was not resent') });
      if (but('a third copy comes')) scene.receive(will);
      return scene.receive(will).retain(will);
    },
  },
  {
    name: 'qos0-queue-after-slow-return',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        "QoS 0 messages can be reordered or duplicated if a client reconnects while its session's queue is full, or while a node takes more than 750 ms to answer.",
      ],
    ],
    excuses: {
      twice: it =>
        !it.previous.qos && !it.arrival.qos && hasResumedQos0Slowly(it, it.arrival.at) && takeCopy(it),
      order: it => hasResumedQos0Slowly(it, it.at),
    },
    counterTest: but => {
      const scene = new Scene({ qos: but('the messages have QoS 1') ? 1 : 0 }).withQueueQos0(
        !but('queueQos0 is off'),
      );
      if (!but('the subscriber has stayed connected')) scene.returnTo(0);
      const [first, second] = [scene.send(), scene.send()];
      if (but('a third copy comes')) scene.receive(second);
      return scene.receive(second, second, first).with({ hasTimeouts: !but('no wait has timed out') });
    },
  },
  {
    name: 'qos0-queue-of-node-declared-dead',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'When that node continues, it may deliver some of these messages before it closes the connections. The clients then receive them again from their queues, behind any older messages that the node has not delivered.',
      ],
    ],
    excuses: {
      twice: it => hasLeftDeadNode(it, it.previous.at, it.arrival.at) && takeCopy(it),
      order: it =>
        it.receiver.arrivals.some(
          ({ payload, at }) => payload === it.newer.payload && hasLeftDeadNode(it, at, it.at),
        ),
    },
    counterTest: but => {
      const qos = but('the messages have QoS 1') ? 1 : 0;
      const scene = new Scene({ qos }).withQueueQos0(!but('queueQos0 is off'));
      const [older, message] = [scene.send(), scene.send()];
      const isLate = but('only the new connection is out of order');
      if (!isLate) scene.receive(message);
      if (!but('the subscriber has stayed connected')) scene.returnTo(0);
      if (isLate) scene.receive(message, older);
      else scene.receive(older, message);
      if (but('a third copy comes')) scene.receive(message);
      return scene.with(lossOf(but('another node was declared dead') ? 1 : 0));
    },
  },

  // -- Order ---------------------------------------------------------------------------------------------------
  {
    name: 'slow-reconnect-of-publisher',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'Normally, the timeout is 750 ms. After it, the messages that were on their way can be reordered or duplicated.',
      ],
    ],
    excuses: {
      order: it =>
        it.round.hasTimeouts &&
        (isLive(it) || it.message.acceptedAt === undefined) &&
        attemptsOf(it.history, it.newer).at(-1) !== it.message.connection,
    },
    counterTest: but => {
      const scene = new Scene({}, { isPersistent: but('the acknowledged messages are stored') });
      const first = scene.send();
      if (!but('both have one connection')) scene.reconnect();
      return scene.receive(scene.send(), first).with({ hasTimeouts: !but('no wait has timed out') });
    },
  },
  {
    name: 'resent-after-lost-refusal',
    manual: [
      [
        'races.md#acknowledgements-and-counts',
        'Subscribers that missed it the first time can receive it out of order, after later messages.',
      ],
    ],
    excuses: {
      order: ({ round, message, newer }) =>
        round.hasOutage &&
        message.isResent &&
        newer.isResent &&
        message.from.version === 5 &&
        message.qos === 1,
    },
    counterTest: but => {
      const scene = new Scene({
        version: but('the publisher has MQTT 3') ? 4 : 5,
        qos: but('it has QoS 2') ? 2 : 1,
      });
      const [first, second] = [scene.send(), scene.send()];
      scene.resend(...(but('the newer message was acknowledged') ? [first] : [first, second]));
      return scene.receive(second, first).with({ hasOutage: !but('there was no outage') });
    },
  },
  {
    name: 'unread-by-frozen-node',
    manual: [
      [
        'races.md#reconnects-and-changes-of-subscriptions',
        'If a client leaves a frozen node, that node may still have unread messages of the client in its socket. It publishes them when it continues, so they can arrive after newer messages.',
      ],
    ],
    excuses: {
      order: ({ round, message: { connection, acceptedAt }, newer }) =>
        acceptedAt === undefined &&
        newer.connection.node !== connection.node &&
        round.stalledNodes?.includes(connection.node) &&
        round.lostNodes?.includes(connection.node),
    },
    counterTest: but => {
      const scene = new Scene({ node: 2, qos: 0 }, CLEAN);
      const first = scene.send(but('the older message was acknowledged') ? {} : { acceptedAt: undefined });
      if (!but('both have one connection')) scene.reconnect();
      const frozen = but('another node was frozen') ? 1 : 2;
      return scene.receive(scene.send(), first).with({ ...lossOf(frozen), stalledNodes: [frozen] });
    },
  },
  {
    name: 'bridge-copies-retained',
    manual: [
      [
        'bridges.md#retained-messages',
        'When the bridge connects after an outage, a restart or a move to another node, it synchronises the retained messages of the two brokers',
      ],
    ],
    excuses: { order: ({ receiver, newer }) => receiver.copiesRetained && newer.retain },
    counterTest: but => {
      const scene = new Scene();
      const retain = !but('the messages are not retained');
      const [first, second] = [scene.send({ retain }), scene.send({ retain })];
      Object.assign(scene.receiver, { copiesRetained: !but('the receiver is no bridge') });
      return (retain ? scene.retain(second) : scene).receive(second, first);
    },
  },
];

// -- Receivers and nodes -----------------------------------------------------------------------------------------

/** Returns whether a message reaches its receiver without a stored queue for QoS 1 and 2. */
function isLive({ receiver, message }: Delivery): boolean {
  return !isStoredFor(receiver.profile, message);
}

function isQueued({ history, receiver, message }: Case<'loss'>): boolean {
  return isQueuedAtQos0(history, receiver, message);
}

function hasSmallQueue({ receiver }: Delivery): boolean {
  return receiver.profile.tenant === SMALL_TENANT;
}

function hasEnded({ endedNodes = [] }: Round, { node }: Connection): boolean {
  return endedNodes.includes(node);
}

/** Returns whether the fault has separated a receiver's connection from a node that can have published the message. */
function crossesCut(
  { history, round, receiver, message }: Case<'loss'>,
  { node } = receiver.connections.at(-1)!,
): boolean {
  // Any node can publish the will of a node that it cannot reach.
  if (isWill(message) && isSeparated(round, message.connection.node)) return isSeparated(round, node);
  return attemptsOf(history, message).some(attempt => areSeparated(round, attempt.node, node));
}

function hasReconnected({ connections }: Party, from: number, to: number): boolean {
  return connections.some(({ endedAt = -Infinity }) => from < endedAt && endedAt < to);
}

function followsReconnect({ receiver, previous, arrival }: Repeat): boolean {
  return hasReconnected(receiver, previous.at, arrival.at);
}

/** Returns whether a receiver has connected again between two times, while a node or a store was late. */
function hasReturnedSlowly({ round, receiver }: Case<'loss'>, from: number, to: number): boolean {
  const hasReturned = receiver.connections.slice(1).some(({ readyAt }) => from < readyAt! && readyAt! < to);
  return hasReturned && round.hasTimeouts === true;
}

function hasResumedQos0Slowly(it: Case<'loss'>, at: number): boolean {
  const { history, round, receiver } = it;
  return (
    history.queuesQos0 &&
    receiver.profile.isPersistent &&
    isLive(it) &&
    hasReturnedSlowly(it, round.beganAt, at)
  );
}

/** Returns whether the broker can have closed a connection before it had read the DISCONNECT. */
function mayBeUnread({ history, message: { connection } }: Case<'noEffect'>): boolean {
  if (connection.end !== 'disconnect') return false;
  const round = roundAt(history, connection.endedAt!);
  return round.closesConnections === true || hasEnded(round, connection);
}

// -- Counts ------------------------------------------------------------------------------------------------------

/** Allows a receiver up to `max` further copies of a message. */
function takeCopy({ receiver, message, take }: Case<'twice'>, max = 1): boolean {
  return take(`${receiver.profile.id} ${message.payload}`, max);
}

/** Uses up one drop that a node has counted. Each `key` has its own share, because one drop can concern several receivers. */
function takeDrop(
  { drops, take }: Circumstances,
  { node }: Connection,
  key: string,
  ...reasons: string[]
): boolean {
  return take(
    `${node} ${key}`,
    reasons.reduce((sum, reason) => sum + (drops[node]![reason] ?? 0), 0),
  );
}

function isCountedAsSlow(it: Case<'loss'>): boolean {
  return isLive(it) && takeDrop(it, it.receiver.connections.at(-1)!, '', 'slow_consumer');
}

// -- Queued QoS 0 ------------------------------------------------------------------------------------------------

function missesQueueAfterLoss(it: Case<'loss'>): boolean {
  if (!isQueued(it)) return false;
  const { round, receiver } = it;
  const left = receiver.connections.at(-2)!;
  return round.endedNodes === undefined
    ? isSeparated(round, left.node)
    : round.hasOutage === true && hasEnded(round, left);
}

/** The publisher's node queues a message, unless it still reaches the node that the receiver has just left. */
function isRefusedByQueueStore(it: Case<'loss'>): boolean {
  if (!isQueued(it) || !it.round.hasOutage) return false;
  const { message, receiver } = it;
  return [message.connection, receiver.connections.at(-2)!].some(one =>
    takeDrop(it, one, receiver.profile.id, 'store_unavailable'),
  );
}

/** Returns whether a receiver's connection at `from` was to a running node that was declared dead, and had ended by `to`. */
function hasLeftDeadNode(it: Case<'loss'>, from: number, to: number): boolean {
  const { history, round, receiver } = it;
  const earlier = connectionAt(receiver, from);
  return (
    history.queuesQos0 &&
    receiver.profile.isPersistent &&
    isLive(it) &&
    round.lostNodes?.includes(earlier.node) === true &&
    !hasEnded(round, earlier) &&
    hasReconnected(receiver, from, to)
  );
}

function missesQueueAfterStop(it: Case<'loss'>): boolean {
  return isQueued(it) && it.round.leavesSessionsTo !== undefined;
}

// -- Restores ----------------------------------------------------------------------------------------------------

/** Returns whether a message was under way between a copy of the data and its restore. */
function isRewound(history: History, { sentAt, acceptedAt = Infinity }: Message): boolean {
  const { rewind } = roundAt(history, sentAt);
  return rewind !== undefined && sentAt < rewind.to && acceptedAt > rewind.from;
}

/** Returns whether a restored session can have a will that was published after the copy was made. */
function isRestoredWill({ rounds }: History, will: Message): boolean {
  const { sentAt, seenAt = Infinity } = will;
  return isWill(will) && rounds.some(({ rewind }) => rewind && sentAt < rewind.to && seenAt > rewind.from);
}

// -- Wills and statuses ------------------------------------------------------------------------------------------

function isCleanWill(message: Message): boolean {
  return isWill(message) && !message.from.isPersistent;
}

/** Returns whether the broker cannot tell that a later connection belongs to the device that has sent a message. */
function hidesItsReturn({ namesStatusTopics }: History, { from }: Message): boolean {
  return !namesStatusTopics && from.hasAssignedId === true && !from.isPersistent;
}

/** Returns a scene in which the will of a device on node 2 replaces the status that it has sent under a new client id. */
function willBehindNewId(but: (change: string) => boolean): Scene {
  const scene = new Scene({ ...CLEAN, node: 2, hasAssignedId: !but('the device keeps its id') });
  Object.assign(scene.history, { namesStatusTopics: but('wills.deviceTopics names the topic') });
  const { will } = scene.announce();
  const { online } = scene.reconnect().announce();
  return scene.receive(online, will).retain(will);
}

function isWillOfReturnedClient({ history, message }: Case<'noEffect'>): boolean {
  return isWill(message) && laterConnections(history, message).length > 0;
}

/** Returns whether the fault has separated a will's node from its backup. An unknown backup can be any other node. */
function hasLostBackup({ round, message: { connection, payload } }: Case<'noEffect'>): boolean {
  const backup = round.willBackups?.get(payload);
  return backup === undefined
    ? isSeparated(round, connection.node)
    : areSeparated(round, connection.node, backup);
}

/** A node that is lost just after a will cannot report it as done, so the will becomes due once more, behind `other`. */
function isDueAgain(history: History, will: Message, other: Message): boolean {
  return isWillOfLostNode(history, will) && orderOfSender(will, other) === undefined;
}

/** Returns whether a frozen node has read a client's status after its will and another client's had been published. */
function isReadAfterItsWill(history: History, status: Message): boolean {
  const { from, connection, seenAt = -Infinity } = status;
  const { stalledNodes = [], beganAt } = roundAt(history, status.sentAt);
  return (
    isStatus(status) &&
    stalledNodes.includes(connection.node) &&
    isWillOfLostNode(history, connection.will!) &&
    connection.will!.seenAt! < seenAt &&
    history.messages.some(
      one =>
        one.retain &&
        one.from !== from &&
        keyOf(one) === keyOf(status) &&
        beganAt < one.seenAt! &&
        one.seenAt! < seenAt,
    )
  );
}

function messagesOf(history: History, arrivals: readonly Arrival[]): Message[] {
  return arrivals.map(({ payload }) => messageOf(history, payload)!);
}

/** Returns whether none of `others` has certainly taken effect after a status. */
function isLatestOf(history: History, status: Message, others: readonly Message[]): boolean {
  const mayBeLate = (other: Message) =>
    isDueAgain(history, status, other) ||
    isRestoredWill(history, status) ||
    isReadAfterItsWill(history, status);
  return isStatus(status) && others.every(other => !isBefore(history, status, other) || mayBeLate(other));
}

function isLatestStatus({ history, message, before }: Repeat & Circumstances): boolean {
  return isLatestOf(history, message, messagesOf(history, before));
}

/** Returns whether a status follows an older retained message, and no later message, of those that came `before` it. */
function corrects(history: History, status: Message, before: readonly Message[]): boolean {
  if (!isStatus(status)) return false;
  const dueAtOf = (one: Message) => publishedAt(one) + delayMsOf(one);
  // A node that has stood still reads its sockets, and notices their ends, only when it continues.
  // A will is also late if its node has waited for a silent one to say whether the client has returned.
  const isLate = isWillOfLostNode(history, status) || roundAt(history, status.seenAt!).hasTimeouts;
  const firstDueAt = isLate ? status.seenAt! : dueAtOf(status) + (isWill(status) ? SAME_MOMENT_MS : 0);
  // The topic retains a resent status again, even at QoS 2.
  const dueAt = status.isResent ? Math.max(firstDueAt, status.acceptedAt ?? Infinity) : firstDueAt;
  // An earlier message without RETAIN does not change which status the subscriber is left with.
  const last = before.findLast(one => one.retain || !(one.seenAt! < dueAt || dueAtOf(one) < dueAt))!;
  // Neither does one that the first copy has already followed.
  const others = before.filter((one, at) => one.retain || at > before.indexOf(status));
  return last !== status && last.retain && isLatestOf(history, status, others);
}
