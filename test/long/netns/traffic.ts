/** Messages between clients of all nodes, from a process within the network (traffic.mjs). */
import { type ChildProcess, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { Network } from '../../cluster/netns/network.js';

/** Of all messages from the clients of one host to those of another. */
export interface Flow {
  readonly sent: number;
  readonly acked: number;
  /** Sent and acknowledged, and not heard. */
  readonly missing: number;
  readonly disordered: number;
  /** Since the last report. */
  readonly longestAckMs: number;
  readonly longestSilenceMs: number;
}

export type Flows = ReadonlyMap<string, Flow>;

export class Traffic {
  private readonly child: ChildProcess;
  private readonly lines: AsyncIterator<string>;

  private constructor(child: ChildProcess) {
    this.child = child;
    this.lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  }

  /** Begins when each host has a client that hears. Flows are named `from>to`, by IP address. */
  static async begin({ bridge }: Network, ips: readonly string[]): Promise<Traffic> {
    const script = new URL('./traffic.mjs', import.meta.url).pathname;
    const args = ['netns', 'exec', bridge, process.execPath, script, ...ips];
    const traffic = new Traffic(spawn('ip', args, { stdio: ['pipe', 'pipe', 'inherit'] }));
    await traffic.line();
    return traffic;
  }

  private async line(): Promise<string> {
    const { value, done } = await this.lines.next();
    if (done === true) throw new Error('the process with the clients has ended');
    return value;
  }

  async report(): Promise<Flows> {
    this.child.stdin!.write('report\n');
    return new Map(Object.entries(JSON.parse(await this.line()) as Record<string, Flow>));
  }

  /** Publishes nothing more, until `report`, and waits for what is under way. */
  async rest(): Promise<void> {
    this.child.stdin!.write('rest\n');
    await this.line();
  }

  async end(): Promise<void> {
    const gone = new Promise(done => this.child.once('exit', done));
    this.child.stdin!.end();
    await gone;
  }
}
