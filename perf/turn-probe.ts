import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const SAMPLE_MS = 5;
const REPORT_MS = 250;

/**
 * The script samples the clock and the thread's CPU time on a timer, which cannot fire during a turn. It appends the
 * longest intervals to a file. The first figure of `schedstat` is the CPU time in nanoseconds, so it needs Linux.
 */
const scriptOf = (file: string) => `
const { appendFileSync, openSync, readSync } = require('node:fs');
const [stat, text] = [openSync('/proc/thread-self/schedstat', 'r'), Buffer.alloc(64)];
const cpuMs = () => Number.parseInt(text.latin1Slice(0, readSync(stat, text, 0, text.length, 0))) / 1e6;
let [lastCpuMs, lastWallMs, mostCpuMs, mostWallMs] = [cpuMs(), performance.now(), 0, 0];
setInterval(() => {
  const [nowCpuMs, nowWallMs] = [cpuMs(), performance.now()];
  mostCpuMs = Math.max(mostCpuMs, nowCpuMs - lastCpuMs);
  mostWallMs = Math.max(mostWallMs, nowWallMs - lastWallMs);
  [lastCpuMs, lastWallMs] = [nowCpuMs, nowWallMs];
}, ${SAMPLE_MS}).unref();
setInterval(() => {
  appendFileSync(${JSON.stringify(file)}, mostCpuMs + ' ' + mostWallMs + '\\n');
  mostCpuMs = mostWallMs = 0;
}, ${REPORT_MS}).unref();
`;

/** Both figures are upper bounds: they may include up to 5 ms of the turns before. */
export interface LongestTurn {
  /** The time that the thread ran. */
  readonly cpuMs: number;
  /** The time that passed, which includes waiting for a core and for the disk. */
  readonly wallMs: number;
}

/** Finds the longest turn of any thread in the Node.js processes that are started after its construction. */
export class TurnProbe {
  private readonly file: string;

  constructor(directory: string) {
    const script = path.join(directory, 'probe.cjs');
    this.file = path.join(directory, 'turns');
    writeFileSync(script, scriptOf(this.file));
    process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --require ${JSON.stringify(script)}`;
  }

  async longest(work: () => Promise<unknown>): Promise<LongestTurn> {
    await sleep(2 * REPORT_MS);
    writeFileSync(this.file, '');
    await work();
    await sleep(2 * REPORT_MS);
    const reports = readFileSync(this.file, 'utf8')
      .trimEnd()
      .split('\n')
      .map(line => line.split(' ').map(Number));
    const most = (column: number) => reports.reduce((ms, report) => Math.max(ms, report[column]!), 0);
    return { cpuMs: most(0), wallMs: most(1) };
  }
}
