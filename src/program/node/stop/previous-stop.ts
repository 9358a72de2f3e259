import { setTimeout as sleep } from 'node:timers/promises';
import { dueSince, isRetained, waitAtStopMs } from '../../../broker/session-dict/deferred-wills.js';
import { ByteReader } from '../../../common/base/bytes.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { within } from '../../../common/base/io/timeout.js';
import { STOP_ABANDONED } from '../../../common/base/metrics.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { STOP_GRACE_MS } from '../../../common/contract/session-dict.js';
import { type LeftWill, readLeftWills } from '../../../common/contract/stop.js';
import type { ControlPlane } from '../control-plane.js';
import { DELETE_LISTED_WILLS, HOLD_WILLS, LIST_OPEN_WILLS } from './messages.js';
import type { StopFile, StopRecord } from './stop-file.js';

export interface StartContext {
  readonly control: ControlPlane;
  readonly env: ClusterEnv;
  readonly file: StopFile;
  isStopping(): boolean;
}

const POLL_MS = 50;
/**
 * A lone node keeps its clients waiting this long for the wills. Later ones cannot replace the status of a newer connection
 * (contract/fence.ts). That does not protect unretained wills, which therefore get as long as a supervisor usually allows.
 */
const RETAINED_WAIT_MS = 5000;
const UNRETAINED_WAIT_MS = 60_000;

/** Publishes the wills that the node's previous stop or crash has left, and resolves when the listeners may open. */
export async function finishPreviousStop(
  record: StopRecord | undefined,
  context: StartContext,
): Promise<void> {
  const { control, env } = context;
  const { threads, cluster, dict } = control;
  // The wills of the record come first, because the first will of a client id is kept.
  const wills = [
    ...(record === undefined ? [] : dueWillsOf(record.wills, record.stop.atMs)),
    ...(await listOpenWills(context)),
  ];
  threads.block.values[STOP_ABANDONED] = record?.abandoned ?? 0;
  if (wills.length === 0) return forgetWills(context);
  if (threads.mqtt.length === 0) {
    threads.block.values[STOP_ABANDONED] += wills.length;
    env.log.warn(
      { wills: wills.length },
      'the wills that the last stop has left are lost; drain a node before you turn off services.mqtt',
    );
    return forgetWills(context);
  }
  env.log.info({ wills: wills.length }, 'the node publishes the wills that its last stop has left');
  if (cluster !== undefined) {
    // The clients may have moved to other nodes, which need a moment to register them with this one.
    const unretainedMs = record?.stop.defersWills ? STOP_GRACE_MS : 0;
    for (const will of wills)
      dict.adopt([will], TIMINGS.reconnectGraceMs + waitAtStopMs(will.message, unretainedMs));
    return forgetWills(context);
  }
  const waitMs = wills.every(({ message }) => isRetained(message)) ? RETAINED_WAIT_MS : UNRETAINED_WAIT_MS;
  const graceMs = record === undefined ? TIMINGS.reconnectGraceMs : STOP_GRACE_MS;
  // The grace period of the persistent sessions begins when the listeners open.
  for (const store of threads.stores) threads.send(store, HOLD_WILLS, waitMs + graceMs);
  await within(waitMs, publishAlone(wills, context));
  for (const store of threads.stores) threads.send(store, HOLD_WILLS, graceMs);
}

/** Returns the wills that a standalone node has stored for its connections. Nothing has been retained since they ended. */
async function listOpenWills({ control: { threads }, env }: StartContext): Promise<LeftWill[]> {
  const lists = threads.stores.map(store => threads.request(store, LIST_OPEN_WILLS, undefined));
  return (await Promise.all(lists)).flatMap(wills => dueWillsOf(wills, env.clock.clusterMs()));
}

/** A will that is published late must not replace a message that has been retained since `dueMs`. */
function dueWillsOf(wills: Uint8Array, dueMs: number): LeftWill[] {
  return readLeftWills(new ByteReader(wills)).map(({ key, message }) => ({
    key,
    message: dueSince(message, dueMs),
  }));
}

function forgetWills({ control: { threads }, file }: StartContext): Promise<void> {
  for (const store of threads.stores) threads.send(store, DELETE_LISTED_WILLS, undefined);
  return file.remove({ mustFlush: true });
}

/**
 * The session dictionary of a lone node is otherwise unused, and acts as a cluster of one while it publishes the
 * wills. If the node stops meanwhile, that stop records the remaining ones.
 */
async function publishAlone(wills: readonly LeftWill[], context: StartContext): Promise<void> {
  const { control, env, isStopping } = context;
  const { dict, threads, loop } = control;
  dict.join({
    self: 0,
    clock: env.clock,
    log: env.log,
    publishers: threads.mqtt.map(({ peer }) => peer),
    willBytesMax: Number.POSITIVE_INFINITY,
    schedule: loop.schedule,
    sendBatch: () => undefined,
  });
  dict.adopt(wills, 0);
  while (dict.unpublishedCount > 0 && !isStopping()) await sleep(POLL_MS);
  if (isStopping()) return;
  dict.part();
  await forgetWills(context);
}
