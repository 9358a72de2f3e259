/** Writes dates for the command and the dashboard. This file also runs in a browser. */

export function utcText(dateMs: number): string {
  return new Date(dateMs).toISOString();
}

/** Returns a local date such as `2027-01-03 22:00:05`, which `parseTime` accepts. */
export function localText(dateMs: number): string {
  const offsetMs = new Date(dateMs).getTimezoneOffset() * 60_000;
  return utcText(dateMs - offsetMs)
    .replace('T', ' ')
    .replace(/\.\d+Z$/, '');
}
