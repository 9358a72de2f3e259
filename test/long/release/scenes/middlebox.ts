/**
 * Simulates a firewall that forgets idle connections. It relays them, and asks the kernel for the number of segments that
 * each has received from the node. That number includes TCP probes, which a relay cannot see.
 */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import net from 'node:net';
import { promisify } from 'node:util';
import { sleep } from '../../../e2e/client/client.js';
import type { Target } from '../../../e2e/client/wire.js';
import { findProgram } from '../../../requirements.js';

export class Middlebox {
  private readonly servers: net.Server[] = [];
  private readonly flows: { readonly client: net.Socket; readonly node: net.Socket }[] = [];

  /** Returns an address that leads to `target` through the middlebox. */
  async before({ host, ports }: Target): Promise<Target> {
    const server = net.createServer(client => {
      const node = net.connect(ports.tcp!, host);
      client.on('error', () => node.destroy()).pipe(node);
      node.on('error', () => client.destroy()).pipe(client);
      this.flows.push({ client, node });
    });
    this.servers.push(server);
    await once(server.listen(0, host), 'listening');
    return { host, ports: { tcp: (server.address() as net.AddressInfo).port } };
  }

  /** Waits, and then stops relaying the connections that have been idle for all that time. */
  async forgetIdleAfter(ms: number): Promise<void> {
    const open = this.flows.filter(({ node }) => node.readyState === 'open');
    const count = () => segmentsOf(open.map(({ node }) => node));
    const before = await count();
    await sleep(ms);
    const after = await count();
    for (const { client, node } of open.filter((_, at) => after[at] === before[at])) {
      client.unpipe(node);
      node.unpipe(client);
    }
  }

  close(): void {
    for (const server of this.servers) server.close();
    for (const { client, node } of this.flows) for (const socket of [client, node]) socket.destroy();
  }
}

/** Returns the number of segments that each socket has received, or undefined for a closed one. */
async function segmentsOf(sockets: readonly net.Socket[]): Promise<(string | undefined)[]> {
  if (sockets.length === 0) return [];
  const filter = sockets.map(({ localPort = 0 }) => `sport = :${localPort}`).join(' or ');
  const { stdout } = await promisify(execFile)(findProgram('ss')!, ['-HOtin', filter]);
  return sockets.map(
    ({ localPort, remotePort }) =>
      new RegExp(`:${localPort} +\\S+:${remotePort}\\b.* segs_in:(\\d+)`).exec(stdout)?.[1],
  );
}
