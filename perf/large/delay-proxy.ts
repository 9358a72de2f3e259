import { execFile } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { connect, createServer, type Socket } from 'node:net';
import { promisify } from 'node:util';

/** A node behind the proxy advertises this address. */
export const PROXY_HOST = '127.0.0.2';
const NODE_HOST = '127.0.0.1';
const LOOK_MS = 1000;

/**
 * Opens each port of a node on `PROXY_HOST` too, and delays all that is sent there. The node's own bytes leave at once,
 * so the delay is the round trip. TCP itself does not see it, because the proxy acknowledges at once.
 */
export class DelayProxy {
  private readonly delayMs: number;
  private readonly ports = new Set<string>();
  private readonly closed = new AbortController();
  private readonly timer: NodeJS.Timeout;

  constructor(pid: number, delayMs: number) {
    this.delayMs = delayMs;
    this.timer = setInterval(() => this.openPortsOf(pid), LOOK_MS);
  }

  /** The threads of a node choose their ports while it starts. */
  private async openPortsOf(pid: number): Promise<void> {
    const { stdout } = await promisify(execFile)('ss', ['-Hlntup', 'src', NODE_HOST]);
    for (const [, kind, port, owner] of stdout.matchAll(/^(tcp|udp) .*?:(\d+) .*pid=(\d+)/gm)) {
      if (Number(owner) !== pid || this.ports.has(`${kind} ${port}`) || this.closed.signal.aborted) continue;
      this.ports.add(`${kind} ${port}`);
      if (kind === 'tcp') this.passConnections(Number(port));
      else this.passDatagrams(Number(port));
    }
  }

  private passConnections(port: number): void {
    const pass = (caller: Socket) => {
      const node = connect(port, NODE_HOST).setNoDelay();
      caller.on('data', bytes => this.later(() => node.write(bytes)));
      caller.on('error', () => caller.destroy()).on('close', () => this.later(() => node.end()));
      node.on('error', () => caller.destroy()).pipe(caller);
    };
    createServer({ noDelay: true }, pass).listen({ port, host: PROXY_HOST, signal: this.closed.signal });
  }

  private passDatagrams(port: number): void {
    const open = () => createSocket({ type: 'udp4', signal: this.closed.signal });
    const front = open().bind(port, PROXY_HOST);
    const backs = new Map<number, typeof front>();
    front.on('message', (bytes, caller) => {
      const back =
        backs.get(caller.port) ??
        open().on('message', reply => front.send(reply, caller.port, caller.address));
      backs.set(caller.port, back);
      this.later(() => back.send(bytes, port, NODE_HOST));
    });
  }

  private later(send: () => void): void {
    setTimeout(() => this.closed.signal.aborted || send(), this.delayMs);
  }

  close(): void {
    clearInterval(this.timer);
    this.closed.abort();
  }
}
