/** Reports the replicas that are behind, from the figures that their stores publish (kv/replicated/lag.ts). */
import { z } from 'zod';
import { type Data, model } from '../../../common/base/data.js';
import type { ClusterView, StoreStatus } from '../../../storage/kv/balance/cluster-view.js';
import { formatRange } from '../../../storage/kv/balance/orders.js';
import { LAG_STEPS, type Lag } from '../../../storage/kv/replicated/lag.js';
import { clean, type Finding, NAMES_MAX, note } from '../../control/finding.js';
import { lagWords } from './lag-words.js';
import type { Stores } from './store-requests.js';

export const lagSchema = model('ReplicaLag', {
  store: z.string(),
  range: z.string(),
  step: z.enum(LAG_STEPS).describe('A copy is followed by the steps "install" and "log".'),
  doneBytes: z.number().describe('The bytes that this step has done.'),
  leftBytes: z
    .number()
    .describe('The estimated rest of this step, or with "no-room" the missing disk space.'),
  leftMs: z
    .number()
    .nullable()
    .describe('The estimated time for that rest, or null if there is no estimate.'),
  restarts: z.int().describe('How often the copy has started over.'),
});
export type LagRow = Data<typeof lagSchema>;

/** One restart is normal, as after a change of leader. */
const RESTARTS_ALARMING = 2;

export function lagRow({ name }: StoreStatus, { range, bytesPerSecond, ...lag }: Lag): LagRow {
  const leftMs =
    bytesPerSecond > 0 && lag.leftBytes > 0 ? Math.round((1000 * lag.leftBytes) / bytesPerSecond) : null;
  return { store: clean(name), range: formatRange(range), ...lag, leftMs };
}

export function lagsIn({ stores }: ClusterView): LagRow[] {
  const rows = stores.flatMap(status => (status.alive && status.lags?.map(lag => lagRow(status, lag))) || []);
  // Only a leader gives the size of a copy. A range without one has its own finding, or no longer exists.
  return rows.filter(({ step, leftBytes }) => step !== 'waiting' || leftBytes > 0);
}

/** Returns the lags of this node's stores. */
export function ownLags(groups: readonly Pick<Stores, 'statuses' | 'ownStores'>[]): LagRow[] {
  return groups.flatMap(({ statuses, ownStores }) =>
    lagsIn({ stores: statuses.view().stores.filter(({ store }) => ownStores.includes(store)) }),
  );
}

function isAlarming({ step, restarts }: LagRow): boolean {
  return step === 'no-room' || restarts >= RESTARTS_ALARMING;
}

/** Reports the replicas that catch up by themselves. The others raise an alarm on their nodes. */
export function lagFindings(view: ClusterView): Finding[] {
  return lagsIn(view)
    .filter(lag => !isAlarming(lag))
    .slice(0, NAMES_MAX)
    .map(lag => note(lagWords(lag), 'It catches up by itself. Stop no other node until it has.'));
}

/** Returns the text of the alarm `copies`, if one of the lags raises it. */
export function copiesProblem(lags: readonly LagRow[]): Pick<Finding, 'what' | 'remedy'> | undefined {
  const alarming = lags.filter(isAlarming).slice(0, NAMES_MAX);
  if (alarming.length === 0) return undefined;
  const remedy = alarming.some(({ step }) => step === 'no-room')
    ? 'Enlarge the disk or free space on it. The copy then begins by itself.'
    : 'The logs of this node and of the leader give the reasons.';
  return { what: alarming.map(lagWords).join(' '), remedy: `Stop no other node. ${remedy}` };
}
