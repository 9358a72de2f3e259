/**
 * Gives a real node the clocks of a machine of its own, which the test can set, slew and pause. Pass `env` to the broker:
 *
 *     const clocks = new MachineClocks();
 *     clocks.setError(-8 * HOUR_MS); // the machine boots with an old time
 *     const broker = new Broker({ env: clocks.env });
 *     await broker.start();
 *     clocks.setError(0); // NTP corrects it
 *
 * The node loads machine-clocks.cjs, which replaces `Date`, `process.hrtime`, `performance.now` and `os.uptime`. Timers
 * and the times of files keep to the real clocks, except during `serve`.
 */
import type { ChildProcess } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Broker } from './broker.js';
import { until } from './deadline.js';

const PRELOAD = resolve('test/support/e2e/machine-clocks.cjs');
/** A process has stopped this long after SIGSTOP. Its clocks run until then, so that they do not go back. */
const STOP_MS = 50;

/** A range that has recorded nothing for two hours takes that time as an outage. */
const SERVED_STEP_MS = 110 * 60_000;

const monotonicMs = (): number => Number(process.hrtime.bigint()) / 1e6;

export class MachineClocks {
  /** The environment variables for a node or a command on this machine. */
  readonly env: Readonly<Record<string, string>>;
  private readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-clocks-'));
  private readonly file = join(this.folder, 'errors');
  /** The file has these six numbers. The wall clock's error is `wallMs` plus the error that all clocks share. */
  private readonly errors = {
    wallMs: 0,
    sharedMs: 0,
    rate: 0,
    rateSinceMs: 0,
    hasWholeSeconds: 0,
    hurries: 0,
  };

  constructor() {
    const options = `${process.env.NODE_OPTIONS ?? ''} --require ${JSON.stringify(PRELOAD)}`;
    this.env = { NODE_OPTIONS: options, MACHINE_CLOCKS: this.file };
    writeFileSync(this.file, '');
    this.write();
  }

  /** Steps the wall clock, so that it is this far ahead of the real time. */
  setError(aheadMs: number): void {
    this.errors.wallMs = aheadMs - this.sharedErrorMs;
    this.write();
  }

  /** Moves all clocks forward, as if that much time had passed while no thread ran. */
  advance(ms: number): void {
    this.errors.sharedMs += ms;
    this.write();
  }

  /**
   * Lets time pass in which the nodes are in service, in steps that their stores record. They must have a stored session.
   * The short timers of a standalone node fire early meanwhile, so that a step need not take a second.
   */
  async serve(ms: number, nodes: readonly Broker[]): Promise<void> {
    const applied = () => nodes[0].metric('shoalmq_kv_applied_commands_total');
    this.errors.hurries = Number(nodes.length === 1);
    for (let leftMs = ms; leftMs > 0; leftMs -= SERVED_STEP_MS) {
      const before = await applied();
      this.advance(SERVED_STEP_MS);
      await until('the store has recorded the time', async () => (await applied()) > before);
    }
    this.errors.hurries = 0;
    this.write();
  }

  /** Lets all clocks gain at this rate from now on, as NTP does for a gradual correction. chrony's limit is 0.083. */
  slew(rate: number): void {
    Object.assign(this.errors, { sharedMs: this.sharedErrorMs, rate, rateSinceMs: monotonicMs() });
    this.write();
  }

  /** Rounds the uptime down to whole seconds, as on Linux without `/proc/uptime`. */
  hideUptime(): void {
    this.errors.hasWholeSeconds = 1;
    this.write();
  }

  /** Stops a process together with its clocks while `meanwhile` runs, as a hypervisor stops a virtual machine. */
  async pause<Result>(child: ChildProcess, meanwhile: () => Promise<Result>): Promise<Result> {
    child.kill('SIGSTOP');
    await sleep(STOP_MS);
    const pausedMs = monotonicMs();
    try {
      return await meanwhile();
    } finally {
      this.errors.sharedMs -= monotonicMs() - pausedMs;
      this.write();
      child.kill('SIGCONT');
    }
  }

  /** Removes the file. Call it when no further process or thread starts on this machine. */
  close(): void {
    rmSync(this.folder, { recursive: true, force: true });
  }

  private get sharedErrorMs(): number {
    const { sharedMs, rate, rateSinceMs } = this.errors;
    return sharedMs + rate * (monotonicMs() - rateSinceMs);
  }

  /** Overwrites the file in place, because the processes keep it open. */
  private write(): void {
    writeFileSync(this.file, Float64Array.from(Object.values(this.errors)), { flag: 'r+' });
  }
}
