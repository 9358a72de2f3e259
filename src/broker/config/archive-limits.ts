/** The bounds of a tenant's limits in the archive. This file also runs in a browser. */

export const KEEP_DAYS_MAX = 3650;
export const SIZE_BYTES = { min: 16 * 2 ** 20, max: 2 ** 44 };
