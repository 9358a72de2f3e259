import { performance } from 'node:perf_hooks';
import type { Log } from '../../common/base/env.js';
import { dieBy, exitAfterLog } from '../node/process/die.js';
import { standardError } from '../node/process/log.js';
import { report } from './report.js';

/**
 * Makes the first SIGINT or SIGTERM call `stop` and end the process, with code 0 on success and 1 on failure. If `stop`
 * takes longer than `timeoutMs`, the process reports that and kills itself (SIGKILL, 137 in a shell), as a supervisor
 * would. A second signal kills it at once, as that signal would without a handler (130 or 143). SIGHUP calls
 * `reload`, which logs its own outcome. The returned function stops in the same way without a signal.
 *
 * `process.exit` cannot be used while threads are running, because it terminates them and waits. It hangs if a thread
 * is stuck in native code, and uWebSockets.js aborts with a native trace if a thread has open WebSockets.
 */
export function stopOnSignal(
  stop: () => Promise<void>,
  timeoutMs: number,
  log: Log,
  reload: () => Promise<unknown>,
): () => void {
  let stopping = false;
  const end = (signal?: NodeJS.Signals) => {
    if (stopping) return;
    stopping = true;
    const began = performance.now();
    log.info({ signal, timeoutMs }, 'stopping');
    setTimeout(() => {
      standardError().write(
        `shoalmq: not stopped within shutdown.timeoutMs (${timeoutMs}), killing itself; what was acknowledged is stored\n`,
      );
      dieBy('SIGKILL');
    }, timeoutMs);
    stop().then(
      () => {
        log.info({ tookMs: Math.round(performance.now() - began) }, 'stopped');
        return exitAfterLog();
      },
      error => {
        report(error);
        return exitAfterLog(1);
      },
    );
  };
  const onSignal = (signal: NodeJS.Signals) => (stopping ? dieBy(signal) : end(signal));
  process.on('SIGINT', () => onSignal('SIGINT'));
  process.on('SIGTERM', () => onSignal('SIGTERM'));
  process.on('SIGHUP', () => {
    // A closed terminal ends the broker; a service manager's "reload" must not.
    if (process.stdin.isTTY) onSignal('SIGHUP');
    else {
      log.info({}, 'SIGHUP: the configuration is read again');
      reload().catch(() => undefined);
    }
  });
  return end;
}
