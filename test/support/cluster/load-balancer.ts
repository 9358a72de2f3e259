/** A TCP load balancer that forwards connections round-robin to the nodes whose /readyz reports that they are ready. */
import net from 'node:net';
import { get } from '../e2e/broker.js';
import type { Target } from '../e2e/client/wire.js';
import type { ClusterHost } from '../e2e/cluster-host.js';

const POLL_MS = 200;

export class LoadBalancer implements Target {
  readonly host = '127.0.0.1';
  ports: { tcp?: number } = {};
  private readonly nodes: readonly ClusterHost[];
  private readonly server = net.createServer({ noDelay: true }, socket => void this.forward(socket));
  private readonly sockets = new Set<net.Socket>();
  private readonly ready = new Set<ClusterHost>();
  private timer: NodeJS.Timeout | undefined;
  private turn = 0;

  constructor(nodes: readonly ClusterHost[]) {
    this.nodes = nodes;
  }

  async open(): Promise<void> {
    await new Promise<void>(done => this.server.listen(0, this.host, done));
    this.ports = { tcp: (this.server.address() as net.AddressInfo).port };
    await this.poll();
    this.timer = setInterval(() => this.poll(), POLL_MS);
  }

  /** The names of the nodes that currently get new connections. */
  get names(): readonly string[] {
    return [...this.ready].map(({ name }) => name).sort();
  }

  private async poll(): Promise<void> {
    await Promise.all(
      this.nodes.map(async node => {
        const isReady = await get(node.broker.metricsPort, '/readyz').then(
          ({ status }) => status === 200,
          () => false,
        );
        if (isReady) this.ready.add(node);
        else this.ready.delete(node);
      }),
    );
  }

  private forward(client: net.Socket): void {
    const nodes = [...this.ready];
    const node = nodes[this.turn++ % Math.max(1, nodes.length)];
    if (node === undefined) {
      client.destroy();
      return;
    }
    const server = net.connect({ host: this.host, port: node.broker.ports.tcp!, noDelay: true });
    for (const [one, other] of [
      [client, server],
      [server, client],
    ] as const) {
      this.sockets.add(one);
      one.on('error', () => other.destroy());
      one.on('close', () => {
        this.sockets.delete(one);
        other.destroy();
      });
      one.pipe(other);
    }
  }

  async close(): Promise<void> {
    clearInterval(this.timer);
    for (const socket of this.sockets) socket.destroy();
    await new Promise(done => this.server.close(done));
  }
}
