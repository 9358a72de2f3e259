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
  laterConnections,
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
/** A store flushes every change within this time. */
const FLUSH_MS = 1_500;
/** The copies of one attempt at a will arrive within this time. */
const DELIVERY_MS = 250;
/** The last messages of a connection arrive within this time before its end. */
const LEAVING_MS = 5_000;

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
        'internals/races.md#last-will',
        "A delayed will waits in the storage, so another node than its client's may publish it. Clean subscribers miss the will if a network partition separates them from that node.",
      ],
    ],
    excuses: {
      loss: it =>
        isWill(it.message) &&
        delayMsOf(it.message) > 0 &&
        isLive(it) &&
        !isQueued(it) &&
        publishersOf(it).some(node => areSeparated(it.round, node, it.receiver.connections.at(-1)!.node)),
    },
    counterTest: but => {
      const scene = new Scene({ node: 2 }, { isPersistent: but('the subscriber has a stored queue') });
      const will = scene.share({ retain: false, delaySeconds: but('the will has no delay') ? 0 : 1 });
      scene.end('cut').wait(1_000).see(will);
      if (but('another node has published the will'))
        scene.with({ willPublishers: new Map([[will.payload, [2]]]) });
      if (but('a clean subscriber on the same node has got it')) {
        const arrivals = [{ topic: will.topic, payload: will.payload, at: will.seenAt! }];
        scene.history.receivers.push({ ...scene.receiver, arrivals });
      }
      return scene.with(but('the subscriber reaches all nodes') ? cutBetween(1, 2) : cutBetween(0, 1));
    },
  },
  {
    name: 'slow-consumer',
    manual: [['limits.md#slow-subscribers', 'A subscriber that falls further behind loses messages.']],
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
    manual: [['guarantees.md#dropped-messages', 'A killed node loses its counts']],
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
        'internals/races.md#acknowledgements-and-counts',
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
        'internals/races.md#acknowledgements-and-counts',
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
    name: 'unread-after-pause',
    manual: [
      [
        'internals/races.md#a-node-that-was-paused',
        'If another connection has taken over the client id in the meantime, or the other nodes have published the will, the node closes the connection without handling that input.',
      ],
    ],
    excuses: { noEffect: it => it.message.qos === 0 && !isWill(it.message) && wasLeftInPause(it) },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message was acknowledged') ? 1 : 0, node: 2 });
      scene.send();
      scene.end('disconnect');
      if (!but('the client stays away')) scene.reconnect();
      return scene.with({ hasTimeouts: true, stalledNodes: [but('another node has paused') ? 1 : 2] });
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
        'internals/races.md#queued-qos-0-messages',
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
        'internals/races.md#queued-qos-0-messages',
        'The same happens if the store becomes unavailable while it records the disconnect.',
      ],
      [
        'internals/races.md#queued-qos-0-messages',
        'It also happens if the client moves to another node while the node that registers its client id has stalled',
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
      if (but('a node has stalled, but the client has not moved'))
        return scene.with({ ...TIMEOUTS, stalledNodes: [1] });
      return scene.with(but('there was no outage') ? {} : cutBetween(0, 1));
    },
  },
  {
    name: 'qos0-will-of-killed-node',
    manual: [
      [
        'internals/races.md#queued-qos-0-messages',
        'A node that is killed loses the QoS 0 messages and QoS 0 wills that it has not yet stored, even if connected subscribers have received them.',
      ],
    ],
    excuses: {
      loss: it => isQueued(it) && it.message.qos === 0 && isWillOfKilledNode(it),
    },
    counterTest: but => {
      const scene = new Scene({ node: 2 }).withQueueQos0().leave();
      const will = scene.share({ retain: false, qos: but('the will has QoS 1') ? 1 : 0 });
      scene.end('cut').see(will);
      return scene.returnTo(0).with(killOf(but('another node was killed') ? 1 : 2));
    },
  },
  {
    name: 'qos0-queue-after-late-stop',
    manual: [
      [
        'internals/races.md#queued-qos-0-messages',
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
        'internals/races.md#reconnects-and-changes-of-subscriptions',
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
        'internals/races.md#last-will',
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
        'internals/races.md#last-will',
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
        'internals/races.md#last-will',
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
        'internals/races.md#last-will',
        "This happens if a shutdown, a failure or a slow disk interrupts its publication, and the will's client reconnects in the meantime. The broker then does not finish publishing the will",
      ],
    ],
    excuses: {
      noEffect: it => isWillOfKilledNode(it) && isWillOfReturnedClient(it),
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
      ['guarantees.md#wills-after-a-node-dies', 'The non-retained wills of its clean sessions are lost.'],
      [
        'internals/races.md#last-will',
        'If a standalone node loses power within a second of a CONNECT, and before it has acknowledged a status of that client, the retained will of a clean session can be lost.',
      ],
      [
        'internals/races.md#last-will',
        "The will can be lost if the client's node dies just after the client has connected, or if both the client's node and the node with the copy die.",
      ],
    ],
    excuses: {
      noEffect: ({ round, message }) =>
        isCleanWill(message) &&
        hasEnded(round, message.connection) &&
        (round.losesCleanWills === 'all' || (round.losesCleanWills === 'unstored' && !isStoredWill(message))),
    },
    counterTest: but => {
      const scene = new Scene({ isPersistent: but('the session is persistent') });
      const { online } = scene.announce();
      if (!but('a status was acknowledged')) online.acceptedAt = undefined;
      if (but('the client has been connected for a while')) scene.wait(2_000);
      scene
        .receive(online)
        .retain(online)
        .end('broker')
        .with(killOf(but('another node was killed') ? 1 : 0));
      return but('a second node had the will') ? scene : scene.with({ losesCleanWills: 'unstored' });
    },
  },
  {
    name: 'will-in-grace',
    manual: [
      [
        'internals/races.md#last-will',
        'After a graceful shutdown, the grace period is a minute: clients with persistent sessions have that long to reconnect before their wills are published.',
      ],
      [
        'guarantees.md#wills-after-a-node-dies',
        'A client with a persistent session has a minute to reconnect if its node disconnects it because of a network partition or an unavailable store.',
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
        'guarantees.md#wills-during-a-graceful-shutdown',
        'In a cluster, it is published by another node unless the client reconnects within a minute.',
      ],
    ],
    excuses: {
      noEffect: ({ round, message }) =>
        isCleanWill(message) &&
        !message.retain &&
        message.seenAt === undefined &&
        round.defersWills &&
        !round.isStandalone &&
        hasEnded(round, message.connection),
    },
    counterTest: but => {
      const scene = new Scene(CLEAN);
      const will = scene.share({ retain: but('the will is retained') });
      if (but('another subscriber has got the will')) scene.see(will);
      scene.with({ isStandalone: but('the node is standalone') });
      return scene
        .end('broker')
        .with({ endedNodes: [but('another node has stopped') ? 1 : 0], defersWills: true });
    },
  },
  {
    name: 'will-of-lost-node',
    manual: [
      [
        'internals/races.md#last-will',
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
        'internals/races.md#repeated-statuses',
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
    name: 'late-will-of-throttled-connection',
    manual: [
      [
        'internals/races.md#device-statuses',
        'The broker does not read the socket of a client that exceeds a rate limit, so it also notices late that this connection has ended.',
      ],
    ],
    excuses: {
      status: ({ history, message, kept }) =>
        hidesItsReturn(history, message) &&
        kept &&
        isWill(kept) &&
        kept.seenAt! > message.sentAt &&
        history.rounds.some(
          ({ limitedTenant, beganAt }) =>
            limitedTenant === kept.from.tenant && beganAt < kept.connection.endedAt!,
        ),
    },
    counterTest: but => {
      const scene = new Scene({ ...CLEAN, node: 2, hasAssignedId: !but('the device keeps its id') });
      Object.assign(scene.history, { namesStatusTopics: but('wills.deviceTopics names the topic') });
      const { will } = scene.announce();
      const { online } = scene.reconnect().announce();
      const limitedTenant = but('another tenant is limited') ? SMALL_TENANT : will.from.tenant;
      if (but('the rate is limited only later')) scene.history.rounds.push({ beganAt: 1_000, limitedTenant });
      else scene.with(but('its node was killed instead') ? killOf(2) : { limitedTenant });
      return scene.receive(online, will).retain(will);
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
        'internals/races.md#repeated-statuses',
        'A subscriber can therefore receive the latest status more than once, even at QoS 2: once more for each older message that has followed it, once after an outage, and once for each time that the subscriber has reconnected during a failure or with unfinished QoS 2 messages.',
      ],
      [
        'internals/races.md#repeated-statuses',
        'If the subscriber received the newer message outside those ten minutes, before the first status on its connection, or on another connection, the broker does not know of it, and may still send the repeat.',
      ],
      [
        'internals/races.md#repeated-statuses',
        'The topic then keeps its previous status, and the broker may repeat that one to the subscribers that have received the unstored one.',
      ],
    ],
    excuses: { twice: isRepeatOfLatest },
    counterTest: but => {
      const scene = new Scene({}, { isPersistent: false });
      const older = scene.sendOther({ ...SHARED, retain: !but('the older message is not retained') });
      scene.wait().share({ retain: !but('the message is no status') });
      const status = scene.send(SHARED);
      const refused = scene.wait().send({ ...SHARED, acceptedAt: undefined, isRefused: true });
      scene.receive(status, older, status).wait();
      if (but('a later message has come')) scene.receive(scene.sendOther({ ...SHARED, retain: false }));
      if (but('a later status was stored')) scene.receive(scene.send(SHARED));
      scene.receive(refused, status, status);
      if (!but('the subscriber has stayed connected')) scene.returnTo(0);
      if (but('a further copy comes')) scene.receive(status);
      return scene
        .receive(status)
        .retain(status)
        .with({ hasOutage: !but('there was no outage') });
    },
  },
  {
    name: 'retained-qos0-repeat',
    manual: [
      [
        'internals/races.md#retained-messages',
        'A retained message at QoS 0 that has overtaken a queued message of its topic is sent again behind it.',
      ],
    ],
    excuses: { twice: followsOvertaken },
    counterTest: but => {
      const scene = new Scene({}, { qos: 1 });
      const older = scene.sendOther({ ...SHARED, qos: but('the older message has QoS 0') ? 0 : 1 });
      const [qos, retain] = [
        but('the message has QoS 1') ? 1 : 0,
        !but('the message is not retained'),
      ] as const;
      const message = scene.wait().send({ ...SHARED, qos, retain });
      scene.receive(message, older).retain(retain ? message : older);
      if (but('a later message has come'))
        scene.receive(scene.wait().sendOther({ ...SHARED, retain: false }));
      return but('a third copy comes') ? scene.receive(message, message) : scene.receive(message);
    },
  },
  {
    name: 'slow-reconnect-of-subscriber',
    manual: [
      [
        'internals/races.md#reconnects-and-changes-of-subscriptions',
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
        'internals/races.md#reconnects-and-changes-of-subscriptions',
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
        'internals/races.md#acknowledgements-and-counts',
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
        'internals/races.md#acknowledgements-and-counts',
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
        'internals/races.md#last-will',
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
        'internals/races.md#last-will',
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
    name: 'clean-will-after-late-stop',
    manual: [
      [
        'internals/races.md#last-will',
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
    name: 'qos0-queue-after-slow-return',
    manual: [
      [
        'internals/races.md#queued-qos-0-messages',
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
    name: 'qos0-queue-of-slow-stop',
    manual: [
      [
        'internals/races.md#queued-qos-0-messages',
        'If its store is too slow, such a shutdown can also queue the last messages that a client has already received, which then arrive twice.',
      ],
    ],
    excuses: { twice: it => isRequeuedByStop(it) && takeCopy(it) },
    counterTest: but => {
      const scene = new Scene({ qos: but('the message has QoS 1') ? 1 : 0 });
      const message = scene.withQueueQos0(!but('queueQos0 is off')).send();
      scene.receive(message);
      if (but('the client had got it long before')) scene.wait(LEAVING_MS);
      if (!but('the subscriber has stayed connected')) scene.returnTo(0);
      if (but('a third copy comes')) scene.receive(message);
      const leavesSessionsTo = but('the stop has ended in time') ? undefined : 'next start';
      return scene
        .receive(message)
        .with({ endedNodes: [but('another node has stopped') ? 1 : 0], leavesSessionsTo });
    },
  },
  {
    name: 'qos0-queue-of-node-declared-dead',
    manual: [
      [
        'internals/races.md#queued-qos-0-messages',
        "If the client's node is declared dead although it is only frozen or cut off, the client can receive a QoS 0 message twice: from that node, and later from its queue.",
      ],
      [
        'internals/races.md#queued-qos-0-messages',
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
        'internals/races.md#reconnects-and-changes-of-subscriptions',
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
        'internals/races.md#acknowledgements-and-counts',
        'Subscribers that missed it the first time can receive it out of order, after later messages.',
      ],
    ],
    excuses: {
      order: it =>
        it.round.hasOutage &&
        it.message.isResent &&
        it.newer.isResent &&
        it.message.from.version === 5 &&
        it.message.qos === 1 &&
        isCountedAsRefused(it),
    },
    counterTest: but => {
      const scene = new Scene({
        version: but('the publisher has MQTT 3') ? 4 : 5,
        qos: but('it has QoS 2') ? 2 : 1,
      });
      const older = but('more messages are late than were refused')
        ? [scene.send(), scene.send()]
        : [scene.send()];
      const newer = [scene.send(), scene.send()];
      scene.resend(...older, ...(but('the newer messages were acknowledged') ? [] : newer));
      scene.count(but('another node has refused a message') ? 1 : 0, 'store_unavailable');
      return scene.receive(...newer, ...older).with({ hasOutage: !but('there was no outage') });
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

/** Returns whether a client has left a node that stood still, and has been given up or has connected again. */
function wasLeftInPause({ history, round, message }: Case<'noEffect'>): boolean {
  const { node, end, will } = message.connection;
  if (end !== 'disconnect' || !round.stalledNodes?.includes(node)) return false;
  return (
    laterConnections(history, message).length > 0 || (will !== undefined && isWillOfLostNode(history, will))
  );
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

/** Uses up one refusal for each message, however many newer ones have overtaken it. */
function isCountedAsRefused(it: Case<'loss'>): boolean {
  const { history, receiver, message, take } = it;
  const { id } = receiver.profile;
  const isFirstQuestion = take(`${id} ${message.payload}`, 1);
  return (
    !isFirstQuestion || attemptsOf(history, message).some(one => takeDrop(it, one, id, 'store_unavailable'))
  );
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
  if (!isQueued(it)) return false;
  const { round, message, receiver } = it;
  const [left, present] = receiver.connections.slice(-2);
  const registrar = round.registrars?.get(receiver.profile.id);
  const hasRegistrarStalled = round.stalledNodes?.some(node => node === (registrar ?? node));
  const hasMovedInStall = round.hasTimeouts && hasRegistrarStalled && left!.node !== present!.node;
  if (!round.hasOutage && !hasMovedInStall) return false;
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

/** Returns whether the first copy came shortly before a stop that ran out of time ended its connection. */
function isRequeuedByStop(it: Case<'twice'>): boolean {
  const { history, round, receiver, previous } = it;
  const earlier = connectionAt(receiver, previous.at);
  return (
    history.queuesQos0 &&
    receiver.profile.isPersistent &&
    isLive(it) &&
    round.leavesSessionsTo !== undefined &&
    hasEnded(round, earlier) &&
    followsReconnect(it) &&
    earlier.endedAt! - previous.at < LEAVING_MS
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

/** Returns whether a standalone node must have had a clean session's will on its disk when the connection ended. */
function isStoredWill({ retain, connection: { online, readyAt = Infinity, endedAt } }: Message): boolean {
  return retain && ((online?.acceptedAt !== undefined && online.qos > 0) || endedAt! - readyAt > FLUSH_MS);
}

/** Returns the nodes that have published a stored will. If they are unknown, each must have reached all its live receivers. */
function publishersOf({ history, round, message, drops }: Case<'loss'>): readonly number[] {
  const reached = history.receivers
    .filter(receiver => isLive({ receiver, message }) && !isQueuedAtQos0(history, receiver, message))
    .flatMap(receiver =>
      receiver.arrivals
        .filter(({ payload, at }) => payload === message.payload && at < message.seenAt! + DELIVERY_MS)
        .map(({ at }) => connectionAt(receiver, at).node),
    );
  const possible = [...drops.keys()].filter(node =>
    reached.every(other => !areSeparated(round, node, other)),
  );
  return round.willPublishers?.get(message.payload) ?? possible;
}

/** Returns whether the broker cannot tell that a later connection belongs to the device that has sent a message. */
function hidesItsReturn({ namesStatusTopics }: History, { from }: Message): boolean {
  return !namesStatusTopics && from.hasAssignedId === true && !from.isPersistent;
}

function isWillOfKilledNode({ round, message }: Case<'noEffect'>): boolean {
  return isWill(message) && message.connection.node === round.killedNode;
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

function messagesOf(history: History, arrivals: readonly Arrival[]): Message[] {
  return arrivals.map(({ payload }) => messageOf(history, payload)!);
}

/** Returns whether a message that has reached subscribers may not be in the store of retained messages. */
function mayBeUnstored({ history, round }: Circumstances, one: Message): boolean {
  const { acceptedAt, isRefused, connection } = one;
  // The will of a client whose DISCONNECT has reached only its own node counts as older than its statuses.
  if (isWill(one)) return connection.end === 'disconnect' && isWillOfLostNode(history, one);
  const isLost = acceptedAt === undefined && connection.node === round.killedNode;
  // A client that has left hears of no refusal.
  const isUnanswered = one.qos > 0 && acceptedAt === undefined && connection.end === 'cut';
  if (round.hasOutage && isUnanswered) return true;
  return isStatus(one) && (isLost || (round.hasOutage === true && isRefused === true));
}

/** Returns whether a status is the latest that the broker knows of, and has a cause for this copy. */
function isRepeatOfLatest(it: Case<'twice'>): boolean {
  const { history, receiver, message, arrival, before } = it;
  if (!isStatus(message)) return false;
  const all = messagesOf(history, before);
  // The broker notes the messages without RETAIN only from the first retained one of a connection on.
  const firstNoted = before.findIndex(
    ({ at }, index) => all[index]!.retain && !hasReconnected(receiver, at, arrival.at),
  );
  const isNoted = (one: Message, index: number) => one.retain || (firstNoted >= 0 && index > firstNoted);
  const noted = all.filter(isNoted);
  // A message without RETAIN that the first copy has followed does not outdate the status.
  const stored = noted.filter((one, index) =>
    one.retain ? !mayBeUnstored(it, one) : index > noted.indexOf(message),
  );
  const isLater = (one: Message) => isBefore(history, message, one);
  if (!isRestoredWill(history, message) && stored.some(isLater)) return false;
  return followsOlder(history, message, noted) || takeCopy(it, repeatsMaxOf(it));
}

/** Returns whether a retained message at QoS 0 directly follows a queued one that it may have overtaken. */
function followsOvertaken({ history, message, before }: Case<'twice'>): boolean {
  const last = before.at(-1)!;
  if (!message.retain || message.qos > 0 || !last.qos) return false;
  return !isBefore(history, message, messageOf(history, last.payload)!);
}

/** Returns whether the messages `before` a status have left its receiver with another retained message. */
function followsOlder(history: History, status: Message, before: readonly Message[]): boolean {
  const dueAtOf = (one: Message) => publishedAt(one) + delayMsOf(one);
  // A node that has stood still reads its sockets, and notices their ends, only when it continues.
  // A will is also late if its node has waited for a silent one to say whether the client has returned.
  const isLate = isWillOfLostNode(history, status) || roundAt(history, status.seenAt!).hasTimeouts;
  const firstDueAt = isLate ? status.seenAt! : dueAtOf(status) + (isWill(status) ? SAME_MOMENT_MS : 0);
  // The topic retains a resent status again, even at QoS 2.
  const dueAt = status.isResent ? Math.max(firstDueAt, status.acceptedAt ?? Infinity) : firstDueAt;
  // An earlier message without RETAIN does not change which status the subscriber is left with.
  const last = before.findLast(one => one.retain || !(one.seenAt! < dueAt || dueAtOf(one) < dueAt))!;
  return last !== status && last.retain;
}

/** Returns how often a receiver may get a status again that it has got last. */
function repeatsMaxOf({ history, round, receiver, previous, arrival }: Case<'twice'>): number {
  // The statuses that follow an outage can arrive in the next round.
  const earlier = roundAt(history, Math.max(previous.at, arrival.at - REPLAY_MS));
  const outages = round.hasOutage || earlier.hasOutage ? 1 : 0;
  const { isPersistent, qos } = receiver.profile;
  const isUncertain =
    outages > 0 || round.hasTimeouts || round.stalledNodes?.length || (isPersistent && qos === 2);
  const reconnects = receiver.connections.slice(1).filter(({ readyAt }) => readyAt! > earlier.beganAt).length;
  return outages + (isUncertain ? reconnects : 0);
}
