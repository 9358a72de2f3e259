/** The phrases that errors, explanations and tables share. */

/** Quotes a name that a client has chosen, so that its ends are clear. */
export function quote(text: string): string {
  return JSON.stringify(text);
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** Says which nodes did not answer. */
export function silenceOf(missing: readonly string[]): string {
  const isOne = missing.length === 1;
  return `${isOne ? 'node' : 'nodes'} ${missing.join(', ')} did not answer or ${isOne ? 'runs' : 'run'} an older release`;
}
