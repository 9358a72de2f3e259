import type { HostRecord } from '../message.js';

/** The length limit of a name, version or agent, in UTF-16 code units. */
const NAME_UNITS_MAX = 255;
const ADDRESS_UNITS_MAX = 280;
export const AGENTS_MAX = 64;

/** The 32-bit limit of the wire, minus a margin so that a refutation can always add one. */
export const INCARNATION_MAX = 0xffff_0000;

/** The limit on start times. It leaves a margin, so that a host can always exceed a forged claim. */
export const STARTED_MS_MAX = 2 ** 52;

/**
 * The largest accepted jump of an incarnation. A host raises its own by one, and forged jumps would use up the numbers.
 */
const LEAP_MAX = 65_536;

export function isLeap(incarnation: number, known: number): boolean {
  return incarnation > known + LEAP_MAX;
}

/** Returns whether a number is a valid host id. */
export function isHostId(id: number): boolean {
  return Number.isSafeInteger(id) && id > 0;
}

export function isIncarnation(incarnation: number): boolean {
  return Number.isInteger(incarnation) && incarnation >= 0 && incarnation <= INCARNATION_MAX;
}

/** Checks that a received record is within all limits, before it is stored. */
export function isHostRecord(record: HostRecord): boolean {
  if (!isHostId(record.id) || !isIncarnation(record.incarnation)) return false;
  if (!(record.startedMs >= 0 && record.startedMs <= STARTED_MS_MAX)) return false;
  if (!isText(record.name, NAME_UNITS_MAX) || !isText(record.version, NAME_UNITS_MAX)) return false;
  if (!isText(record.address, ADDRESS_UNITS_MAX) || record.address.length === 0) return false;
  const { agents } = record;
  if (!Array.isArray(agents) || agents.length > AGENTS_MAX) return false;
  for (const agent of agents) if (!isText(agent, NAME_UNITS_MAX)) return false;
  return true;
}

/** Returns whether `record` started later than `other`, and so owns their shared address. Ids break ties. */
export function isLater(record: HostRecord, other: HostRecord): boolean {
  return record.startedMs === other.startedMs ? record.id > other.id : record.startedMs > other.startedMs;
}

function isText(text: unknown, unitsMax: number): boolean {
  return typeof text === 'string' && text.length <= unitsMax;
}
