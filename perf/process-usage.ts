/** Reads what a process uses from Linux's /proc. */
import { readdirSync, readFileSync } from 'node:fs';

/** Returns the CPU time of all running threads. */
export function cpuSecondsOf(pid: number): number {
  const nanosecondsOf = (task: string) =>
    Number(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8').split(' ')[0]);
  return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => sum + nanosecondsOf(task) / 1e9, 0);
}

export function anonymousBytesOf(pid: number): number {
  return 1024 * Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]);
}

/** Returns the CPU time of this process's children that have ended. /proc counts it in hundredths of a second. */
export function cpuSecondsOfEndedChildren(): number {
  const [user, system] = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)!.split(' ').slice(13);
  return (Number(user) + Number(system)) / 100;
}
