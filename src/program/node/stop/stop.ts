/** The steps of an orderly stop that concern clients. contract/stop.ts describes who finishes their sessions. */
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { Log } from '../../../common/base/env.js';
import { within } from '../../../common/base/io/timeout.js';
import {
  type LeftWill,
  type NodeStop,
  readLeftWills,
  type StopPlan,
  type StopReport,
  writeLeftWill,
} from '../../../common/contract/stop.js';
import type { ControlPlane } from '../control-plane.js';
import { sendClientsAway, type Thread } from '../threads/threads.js';
import { ANNOUNCE_STOP, HAS_DETACHED_LEFT, LIST_WILLS, REPORT_STOP } from './messages.js';
import type { StopFile } from './stop-file.js';

export interface StopContext {
  readonly stop: NodeStop;
  readonly timeoutMs: number;
  readonly control: ControlPlane;
  readonly shards: readonly Thread[];
  /** Undefined if the node stores nothing. */
  readonly file: StopFile | undefined;
  readonly log: Log;
  hasQuorum(): boolean;
}

/**
 * The share of the remaining time that each step may take, in the order of the steps. No step gets all of it,
 * because the nodes that it waits for may be stopping too, and the stores must close afterwards.
 */
const SHARE = {
  /** The list is the only copy of a lone node's wills if the process is killed later. */
  listWills: 1 / 2,
  /** A late record still counts, and a leadership that does not move costs only an election. */
  announce: 1 / 4,
  /** This is the main work of a stop. */
  endSessions: 1 / 2,
  /** Without a quorum, pending requests may never finish. */
  endSessionsWithoutQuorum: 1 / 4,
  /** The threads report during the next two steps, and get as long as both together. */
  report: 3 / 4,
  /** The record keeps the wills and the sessions that are not handed over in time. */
  handOver: 1 / 4,
  /** The other nodes finish the remaining sessions only when they know that this one has left. */
  leave: 2 / 3,
} as const;

const POLL_MS = 10;
const REMEDY = 'run "shoalmq node drain" before a stop, or raise shutdown.timeoutMs';

/** Records the stop, disconnects the clients and leaves the cluster. The threads still run afterwards. */
export async function stopServing(context: StopContext): Promise<void> {
  const { control, shards } = context;
  const { cluster, dict, threads } = control;
  const endMs = performance.now() + context.timeoutMs;
  const timeLeft = (share: number) => Math.max(0, endMs - performance.now()) * share;
  const listed = await listWills(context, timeLeft(SHARE.listWills));
  // Leaderships move first, so that reconnecting clients find leaders elsewhere and local clients notice nothing.
  const [plan] = await Promise.all([
    announce(context, listed, timeLeft(SHARE.announce)),
    cluster?.handOver(timeLeft(SHARE.announce)),
  ]);
  const shareMs = timeLeft(context.hasQuorum() ? SHARE.endSessions : SHARE.endSessionsWithoutQuorum);
  // The two writes of the record count against that share, because a slow disk needs the rest to close the stores.
  const recordMs = 2 * (context.file?.writeMs ?? 0);
  await sendClientsAway(shards, plan, Math.max(shareMs / 2, shareMs - recordMs));
  const reports = shards.map(shard =>
    threads.request(shard, REPORT_STOP, undefined, timeLeft(SHARE.report)).catch(() => undefined),
  );
  const handedOverMs = performance.now() + timeLeft(SHARE.handOver);
  while (!dict.handOver() && performance.now() < handedOverMs) await sleep(POLL_MS);
  const hasEarlierSessions = !(await awaitEarlierSessions(context, handedOverMs));
  await cluster?.leave(timeLeft(SHARE.leave));
  await recordRest(context, listed, await Promise.all(reports), hasEarlierSessions);
}

/** Waits until a lone node has detached the sessions that its previous stop has left, and returns whether it has. */
async function awaitEarlierSessions({ control, file }: StopContext, dueMs: number): Promise<boolean> {
  const { cluster, threads } = control;
  if (cluster !== undefined || !file?.wasTakenOver) return true;
  for (let leftMs = dueMs - performance.now(); leftMs > 0; leftMs = dueMs - performance.now()) {
    const responses = threads.stores.map(store =>
      threads.request(store, HAS_DETACHED_LEFT, undefined, leftMs).catch(() => false),
    );
    if ((await Promise.all(responses)).every(Boolean)) return true;
    await sleep(POLL_MS);
  }
  return false;
}

/**
 * Returns the wills of each thread of a lone node. They are stored before any socket is closed, because closing very many
 * sockets can take longer than the whole stop may.
 */
async function listWills({ control, shards, file }: StopContext, timeoutMs: number): Promise<Uint8Array[]> {
  if (control.cluster !== undefined || file === undefined) return [];
  return Promise.all(
    shards.map(shard =>
      control.threads.request(shard, LIST_WILLS, undefined, timeoutMs).catch(() => NO_BYTES),
    ),
  );
}

/** Records the stop wherever that is possible, and returns what the threads may therefore leave. */
async function announce(
  { stop, control, file }: StopContext,
  listed: readonly Uint8Array[],
  timeoutMs: number,
): Promise<StopPlan> {
  const { cluster, dict, threads } = control;
  const hasCopies = dict.announceStop(stop.defersWills) && cluster !== undefined;
  // A lone node may still be publishing the wills of its previous stop.
  if (cluster === undefined) dict.part();
  const wills = joinWills(dict.unplacedWills, listed);
  // A disk or a store that misses the time-out still records the stop, and would be too slow to end all sessions.
  const [isWritten, ...areAnnounced] = await Promise.all([
    file && within(timeoutMs, file.write({ stop, abandoned: 0, wills }), true),
    ...threads.stores.map(store => threads.request(store, ANNOUNCE_STOP, stop, timeoutMs).catch(() => true)),
  ]);
  return {
    stores: threads.stores.filter((_, at) => areAnnounced[at] && isWritten !== false).map(({ peer }) => peer),
    cleanWills: hasCopies ? 'directory' : cluster === undefined && isWritten ? 'file' : 'none',
  };
}

/** Stores the wills that nobody else has, and logs what is left or abandoned. A silent thread keeps its `listed` wills. */
async function recordRest(
  { stop, control, file, log }: StopContext,
  listed: readonly Uint8Array[],
  responses: readonly (StopReport | undefined)[],
  hasEarlierSessions: boolean,
): Promise<void> {
  const unplaced = control.dict.unplacedWills;
  const reports = responses.filter(report => report !== undefined);
  const silentThreads = responses.length - reports.length;
  const left = reports.reduce((sum, report) => sum + report.left, 0);
  let abandoned = reports.reduce((sum, report) => sum + report.abandoned, 0);
  const withoutDisconnect = reports.reduce((sum, report) => sum + report.connected, 0);
  const wills = joinWills(
    unplaced,
    responses.map((report, at) => report?.wills ?? listed[at] ?? NO_BYTES),
  );
  const leavesSessions = left + silentThreads > 0 || hasEarlierSessions;
  if (leavesSessions || abandoned + wills.length > 0) {
    const isWritten = await file?.write({ stop, abandoned, wills });
    if (!isWritten) abandoned += readLeftWills(new ByteReader(wills)).length;
    else if (unplaced.length > 0)
      log.warn(
        { wills: unplaced.length },
        'no other node has taken over some wills; start this node again to publish them',
      );
  } else await file?.remove({ mustFlush: false });
  if (left > 0)
    log.info(
      { sessions: left, withoutDisconnect },
      'the stop leaves some sessions to the other nodes or to the next start',
    );
  if (abandoned + silentThreads > 0)
    log.warn(
      { sessions: abandoned, silentThreads },
      `the stop abandons some sessions, whose wills may be lost or early, and which may miss QoS 0 messages; ${REMEDY}`,
    );
}

/** The wills of the threads come first, because they are newer, and the next start keeps the first will of a client id. */
function joinWills(ofDirectory: readonly LeftWill[], ofThreads: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter(256);
  for (const wills of ofThreads) writer.raw(wills);
  for (const { key, message } of ofDirectory) writeLeftWill(writer, key, Buffer.from(message, 'latin1'));
  return writer.view();
}
