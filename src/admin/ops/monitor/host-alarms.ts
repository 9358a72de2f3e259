/** Describes the faults of a degraded host. */
import type { StalledThread } from '../../control/control.js';
import { list } from '../../control/finding.js';
import type { Problem } from './alarm-kinds.js';

export const NO_DESCRIPTORS: Problem = {
  what: 'The process has run out of file descriptors, so it cannot accept connections or open files.',
  remedy:
    'Raise the limit of open files (ulimit -n, LimitNOFILE=, fs.file-max), and look in /proc/PID/fd for descriptors that a plugin does not close.',
};

export const BLOCKED_LOG: Problem = {
  what: 'Log lines were dropped within the last minute, because standard error is blocked. Clients are not affected.',
  remedy:
    'Check the log collector or the program that reads standard error, or the disk of the log file. If it is only too slow, raise log.level.',
};

export function readOnlyProblem(dataDir: string): Problem {
  return {
    what: `The data directory ${dataDir} has become read-only, so the node cannot save its state.`,
    remedy:
      "Look for disk errors in the kernel's log (dmesg). Repair and remount the file system, or restore the directory's permissions.",
  };
}

export function stalledThreadsProblem(threads: readonly StalledThread[]): Problem | undefined {
  if (threads.length === 0) return undefined;
  const names = list(threads.map(({ name }) => name));
  const seconds = Math.max(...threads.map(thread => thread.seconds));
  const subject = threads.length === 1 ? `The thread ${names} has` : `The threads ${names} have`;
  const what = `${subject} not responded for ${seconds} s, so clients are not served.`;
  if (threads.some(({ isInDiskWait }) => isInDiskWait))
    return {
      what: `${what} The cause is a disk that does not respond.`,
      remedy: "Check the data directory's volume, the swap space and the kernel's log (dmesg).",
    };
  return {
    what,
    remedy:
      'Restart the node. If it has plugins, look for a hook that blocks or loops. Otherwise please report the fault.',
  };
}
