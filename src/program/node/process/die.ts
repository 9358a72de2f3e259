import { standardError } from './log.js';

/** Ends the process with a code, or kills it if its log is blocked in a way that would prevent that. */
export async function exitAfterLog(code: typeof process.exitCode = process.exitCode): Promise<void> {
  if (await standardError().isStuck()) dieBy('SIGKILL');
  else process.exit(code);
}

/**
 * Ends the process by a signal, without clean-up. Everything acknowledged is already stored. The first process of a
 * container cannot kill itself with a signal, not even SIGKILL, so abort() follows and ends it with a fault.
 */
export function dieBy(signal: NodeJS.Signals): void {
  standardError().flush();
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
  process.abort();
}
