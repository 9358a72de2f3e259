import { setTimeout as sleep } from 'node:timers/promises';
import { ByteReader } from '../../base/bytes.js';
import type { Env } from '../../base/env.js';
import { STOP_ABANDONED } from '../../base/metrics.js';
import { TIMINGS } from '../../base/timings.js';
import { STOP_GRACE_MS } from '../../contract/session-dict.js';
import { type LeftWill, readLeftWills } from '../../contract/stop.js';
import type { ControlPlane } from '../control-plane.js';
import { HOLD_WILLS } from './messages.js';
import type { StopRecord } from './stop-file.js';

const POLL_MS = 50;
/** A lone node gives up the remaining wills if none has been published for this long. */
const STALL_MS = 30_000;

/** Publishes the wills that the node's previous stop has left. Call it just before the listeners open. */
export async function finishPreviousStop(record: StopRecord, control: ControlPlane, env: Env): Promise<void> {
  const { threads, cluster, dict } = control;
  const wills = readLeftWills(new ByteReader(record.wills));
  threads.block.values[STOP_ABANDONED]! += record.abandoned;
  if (wills.length === 0) return;
  env.log.info({ wills: wills.length }, 'the node publishes the wills that its last stop has left');
  let abandoned = 0;
  if (threads.mqtt.length === 0) abandoned = wills.length;
  else if (cluster === undefined) abandoned = await publishAlone(wills, control, env);
  // The clients may have moved to other nodes, which need a moment to register them with this one.
  else dict.adopt(wills, TIMINGS.reconnectGraceMs);
  threads.block.values[STOP_ABANDONED]! += abandoned;
  if (abandoned > 0)
    env.log.warn(
      { wills: abandoned },
      'some wills of the last stop cannot be published and are lost; run "shoalmq doctor"',
    );
}

/**
 * Publishes the wills before any client can connect, so that all clients find them as if the stop had published them.
 * The directory of a lone node is otherwise unused, and acts as a cluster of one meanwhile. Returns the number of lost wills.
 */
async function publishAlone(
  wills: readonly LeftWill[],
  { dict, threads, loop }: ControlPlane,
  { clock, log }: Env,
): Promise<number> {
  dict.join({
    self: 0,
    clock,
    log,
    publishers: threads.mqtt.map(({ peer }) => peer),
    willBytesMax: Number.POSITIVE_INFINITY,
    schedule: loop.schedule,
    sendBatch: () => undefined,
  });
  dict.adopt(wills, 0);
  let count = dict.unpublishedCount;
  for (let stalledMs = 0; count > 0 && stalledMs < STALL_MS; count = dict.unpublishedCount) {
    await sleep(POLL_MS);
    stalledMs = dict.unpublishedCount < count ? 0 : stalledMs + POLL_MS;
    // The minute of the persistent sessions begins when the listeners open.
    for (const store of threads.stores) threads.send(store, HOLD_WILLS, STOP_GRACE_MS);
  }
  dict.part();
  return count;
}
