import { setTimeout as sleep } from 'node:timers/promises';
import { ByteReader } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import { STOP_ABANDONED } from '../../base/metrics.js';
import { TIMINGS } from '../../base/timings.js';
import { STOP_GRACE_MS } from '../../contract/session-dict.js';
import { type LeftWill, readLeftWills } from '../../contract/stop.js';
import { dueSince } from '../../session-dict/deferred-wills.js';
import type { ControlPlane } from '../control-plane.js';
import { HOLD_WILLS } from './messages.js';
import type { StopFile, StopRecord } from './stop-file.js';

export interface StartContext {
  readonly control: ControlPlane;
  readonly env: Env;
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

/** Publishes the wills that the node's previous stop has left, and resolves when the listeners may open. */
export async function finishPreviousStop(
  record: StopRecord | undefined,
  context: StartContext,
): Promise<void> {
  const { control, env, file } = context;
  const { threads, cluster, dict } = control;
  const wills = record === undefined ? [] : dueWillsOf(record);
  threads.block.values[STOP_ABANDONED] = record?.abandoned ?? 0;
  if (record === undefined || wills.length === 0) return file.remove({ mustFlush: true });
  if (threads.mqtt.length === 0) {
    threads.block.values[STOP_ABANDONED] += wills.length;
    env.log.warn(
      { wills: wills.length },
      'the wills that the last stop has left are lost; drain a node before you turn off services.mqtt',
    );
    return file.remove({ mustFlush: true });
  }
  env.log.info({ wills: wills.length }, 'the node publishes the wills that its last stop has left');
  if (cluster !== undefined) {
    // The clients may have moved to other nodes, which need a moment to register them with this one.
    dict.adopt(wills, TIMINGS.reconnectGraceMs);
    return file.remove({ mustFlush: true });
  }
  const waitMs = record.stop.defersWills ? RETAINED_WAIT_MS : UNRETAINED_WAIT_MS;
  await Promise.race([publishAlone(wills, context), sleep(waitMs, undefined, { ref: false })]);
  // The minute of the persistent sessions begins when the listeners open.
  for (const store of threads.stores) threads.send(store, HOLD_WILLS, STOP_GRACE_MS);
}

/** The wills were due at the stop, so a late one does not replace a message that has been retained since. */
function dueWillsOf({ stop, wills }: StopRecord): LeftWill[] {
  return readLeftWills(new ByteReader(wills)).map(({ key, message }) => ({
    key,
    message: dueSince(message, stop.atMs),
  }));
}

/**
 * The session dictionary of a lone node is otherwise unused, and acts as a cluster of one while it publishes the
 * wills. If the node stops meanwhile, that stop records the remaining ones.
 */
async function publishAlone(
  wills: readonly LeftWill[],
  { control, env, file, isStopping }: StartContext,
): Promise<void> {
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
  await file.remove({ mustFlush: true });
}
