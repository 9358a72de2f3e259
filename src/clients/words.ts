/** The phrases that errors, explanations and tables share. */

/** Quotes a name that a client has chosen, so that its ends are clear. */
export function quote(text: string): string {
  return JSON.stringify(text);
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3_600)} h` : `${Math.round(seconds / 86_400)} days`;
}

/** Says which nodes did not answer. */
export function silenceOf(missing: readonly string[]): string {
  const isOne = missing.length === 1;
  return `${isOne ? 'node' : 'nodes'} ${missing.join(', ')} did not answer or ${isOne ? 'runs' : 'run'} an older release`;
}
