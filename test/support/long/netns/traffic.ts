/** Drives traffic.mjs, the process that exchanges messages between clients of all nodes from inside the network. */
import { type ChildProcess, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { Network } from '../../cluster/netns/network.js';

/** The counts of the messages from the publisher on one host to the subscriber on another. Messages count from 1. */
export interface Flow {
  readonly sent: number;
  readonly acked: number;
  /** The number of distinct messages that have arrived. */
  readonly received: number;
  readonly disordered: number;
  readonly highestAcked: number;
  readonly highestReceived: number;
  readonly longestAckMs: number;
}

export class Traffic {
  private readonly child: ChildProcess;
  private readonly lines: AsyncIterator<string>;

  private constructor(child: ChildProcess) {
    this.child = child;
    this.lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  }

  /** Resolves when each host has a subscriber. */
  static async start({ bridge }: Network, ips: readonly string[]): Promise<Traffic> {
    const script = new URL('./traffic.mjs', import.meta.url).pathname;
    const args = ['netns', 'exec', bridge, process.execPath, script, ...ips];
    const traffic = new Traffic(spawn('ip', args, { stdio: ['pipe', 'pipe', 'inherit'] }));
    await traffic.readLine();
    return traffic;
  }

  private async readLine(): Promise<string> {
    const { value, done } = await this.lines.next();
    if (done === true) throw new Error('the process with the clients has exited');
    return value;
  }

  /** Returns the flows by their names, which have the form `FROM_IP>TO_IP`. */
  async report(): Promise<ReadonlyMap<string, Flow>> {
    this.child.stdin!.write('report\n');
    return new Map(JSON.parse(await this.readLine()));
  }

  stopPublishing(): void {
    this.child.stdin!.write('stop\n');
  }

  async end(): Promise<void> {
    const exited = new Promise(done => this.child.once('exit', done));
    this.child.stdin!.end();
    await exited;
  }
}
