/** The cells that the command and the dashboard share. */
import { duration } from '../../../common/base/duration.js';
import type { Amounts, Lag } from './readings.js';

export function ageText({ oldestAgeMs }: Amounts): string | undefined {
  return oldestAgeMs === undefined ? undefined : duration(oldestAgeMs);
}

export function outlookText({ state, drainMs }: Lag): string {
  if (state === 'shrinking') return `gone in ${duration(drainMs!)}`;
  return state === 'current' ? 'keeps up' : 'not shrinking';
}

export function membersText({ kind, connectedMembers, offlineMembers }: Lag): string {
  if (kind !== 'group' && kind !== 'queue') return connectedMembers > 0 ? 'connected' : 'offline';
  return `${connectedMembers} connected${offlineMembers === 0 ? '' : `, ${offlineMembers} offline`}`;
}
