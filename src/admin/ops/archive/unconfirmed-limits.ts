/** A configuration file cannot ask, so a node keeps a tenant's earlier limits while lower ones would delete messages. */
import type { Retention } from '../../../integrations/archive/archive.js';
import type { Archive } from './feature.js';
import type { ArchiveRunner } from './runner.js';
import { DATE_MAX } from './schemas.js';
import { inTime, QUERY_DEADLINE_MS } from './service.js';

/** All counts of one reload together take at most this long, and one more part. */
const COUNTING_MS_MAX = 5000;

export interface TenantLoss {
  readonly tenant: string;
  readonly messages: number;
  readonly isComplete: boolean;
}

/** Counts what the unconfirmed limits of this node would delete. With `isAccepted`, it then applies them. */
export async function settleLimits(archive: Archive, isAccepted: boolean): Promise<TenantLoss[]> {
  const { runner, context } = archive;
  if (!runner.isRunning || runner.problem !== undefined) return [];
  const status = await inTime(runner.call('status', undefined), QUERY_DEADLINE_MS);
  const deadlineMs = context.env.clock.monotonicMs() + COUNTING_MS_MAX;
  const hasTime = () => context.env.clock.monotonicMs() < deadlineMs;
  const losses: TenantLoss[] = [];
  for (const { tenant, unconfirmedLimits } of status?.folders ?? [])
    if (unconfirmedLimits !== undefined) losses.push(await count(runner, tenant, unconfirmedLimits, hasTime));
  if (!isAccepted || losses.length === 0) return losses;
  archive.reload(losses.map(({ tenant }) => tenant));
  // The thread takes its tasks in order, so the files are deleted when this one has ended.
  await inTime(runner.call('status', undefined), QUERY_DEADLINE_MS);
  return losses;
}

async function count(
  runner: ArchiveRunner,
  tenant: string,
  limits: Retention,
  hasTime: () => boolean,
): Promise<TenantLoss> {
  let messages = 0;
  for (let serialMax = Number.MAX_SAFE_INTEGER; hasTime();) {
    const query = { tenant, fromMs: 0, toMs: DATE_MAX, limits, serialMax };
    const { result } = (await inTime(runner.call('count', query), QUERY_DEADLINE_MS)) ?? {};
    if (result === undefined) break;
    messages += result.messages;
    if (result.rest === undefined) return { tenant, messages, isComplete: true };
    serialMax = result.rest.serial;
  }
  return { tenant, messages, isComplete: false };
}
