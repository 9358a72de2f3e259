import { duration } from '../../../common/base/duration.js';
import { bytesText } from '../../../common/base/units.js';
import type { LagRow } from './lags.js';

const ACTIONS = {
  log: 'applies the writes that it has missed',
  copy: 'receives a copy',
  install: 'installs a copy',
};

/** Describes a replica that is behind, in the same sentence for the commands, the findings and the dashboard. */
export function lagWords(lag: LagRow): string {
  const { store, range, restarts } = lag;
  const again =
    restarts === 0 ? '' : ` The copy has started over ${restarts === 1 ? 'once' : `${restarts} times`}.`;
  return `${store} is behind in range ${range}, and ${stepWords(lag)}.${again}`;
}

function stepWords({ step, doneBytes, leftBytes, leftMs }: LagRow): string {
  if (step === 'no-room') return `its disk lacks ${bytesText(leftBytes)} for a copy`;
  if (step === 'waiting') return `waits for a copy of ${bytesText(leftBytes)}`;
  const time = leftMs === null ? '' : `, about ${duration(leftMs)}`;
  return `${ACTIONS[step]}: ${bytesText(doneBytes)} done, ${bytesText(leftBytes)} left${time}`;
}
