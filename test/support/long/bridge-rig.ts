/** The other brokers of the bridge tests, and a relay that cuts the way to them. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { expect } from 'vitest';
import { call, findAdmin } from '../../../src/admin/api/io/client.js';
import { loadConfig } from '../../../src/broker/config/config.js';
import type { BridgesReport } from '../../../src/common/contract/bridges.js';
import { type Broker, freePort, runCli } from '../e2e/broker.js';
import type { Certificates } from '../e2e/certificates.js';
import type { Target, Transport } from '../e2e/client/wire.js';
import { eventually } from '../e2e/deadline.js';
import { findProgram } from '../requirements.js';
import { RunningCommand } from '../unit/program/cli/command.js';

export class Mosquitto implements Target {
  readonly host = '127.0.0.1';
  readonly ports: Partial<Record<Transport, number>> = {};
  readonly directory = mkdtempSync(join(tmpdir(), 'shoalmq-bridge-'));
  private running: RunningCommand | undefined;

  /** With `certificates` it listens on all four transports, and TLS needs a client certificate. */
  async start(certificates?: Certificates, bridges: readonly string[] = []): Promise<void> {
    const lines = [`user ${userInfo().username}`, 'allow_anonymous true', 'max_queued_messages 0'];
    lines.push('persistence true', `persistence_location ${this.directory}/`, 'set_tcp_nodelay true');
    for (const transport of certificates ? (['tcp', 'tls', 'ws', 'wss'] as const) : (['tcp'] as const)) {
      this.ports[transport] = await freePort();
      lines.push(`listener ${this.ports[transport]} 127.0.0.1`);
      if (transport.startsWith('ws')) lines.push('protocol websockets', 'socket_domain ipv4');
      if (transport === 'tcp' || transport === 'ws') continue;
      const { certFile, keyFile, caFile } = certificates!;
      lines.push(`certfile ${certFile}`, `keyfile ${keyFile}`, `cafile ${caFile}`);
      if (transport === 'tls') lines.push('require_certificate true');
    }
    writeFileSync(join(this.directory, 'm.conf'), `${[...lines, ...bridges].join('\n')}\n`);
    await this.launch();
  }

  async launch(): Promise<void> {
    this.running = new RunningCommand(findProgram('mosquitto')!, ['-c', 'm.conf'], this.directory);
    await this.running.waitFor(/version \S+ running/, 'stderr');
  }

  /** mosquitto saves its sessions only when it stops in order. */
  async stop(): Promise<void> {
    this.running!.child.kill('SIGTERM');
    await this.running!.outcome();
  }

  async restart(): Promise<void> {
    await this.stop();
    await this.launch();
  }

  async remove(): Promise<void> {
    await this.running?.kill();
    rmSync(this.directory, { recursive: true });
  }
}

/** Relays TCP connections. While it is cut it swallows all bytes and closes nothing, as a broken network does. */
export class Relay {
  port = 0;
  isCut = false;
  /** Sees the two sockets of each new connection. */
  onJoined?: (near: net.Socket, far: net.Socket) => void;
  private readonly sockets = new Set<net.Socket>();
  private server: net.Server | undefined;

  async open(target: number): Promise<void> {
    this.port = await freePort();
    this.server = net.createServer(near => {
      const far = net.connect(target, '127.0.0.1');
      this.join(near, far);
      this.join(far, near);
      this.onJoined?.(near, far);
    });
    await new Promise<void>(done => this.server!.listen(this.port, '127.0.0.1', done));
  }

  private join(from: net.Socket, to: net.Socket): void {
    this.sockets.add(from.setNoDelay());
    from.on('data', bytes => this.isCut || to.write(bytes)).on('error', () => undefined);
    from.on('close', () => this.isCut || to.end());
  }

  cut(): void {
    this.isCut = true;
  }

  heal(): void {
    for (const socket of this.sockets) socket.destroy();
    this.sockets.clear();
    this.isCut = false;
  }

  close(): void {
    this.heal();
    this.server?.close();
  }
}

export function bridgesCommand({ dataDir }: Broker, ...args: string[]) {
  return runCli(['bridges', ...args, '--set', `node.dataDir=${join(dataDir, 'data')}`]);
}

export async function bridgesOf({ dataDir }: Broker): Promise<BridgesReport['items']> {
  const config = loadConfig({ set: [`node.dataDir=${join(dataDir, 'data')}`], env: {} });
  return (await call(findAdmin(config, {}), 'GET /api/v1/bridges', {})).items;
}

export function expectConnected(broker: Broker, count: number): Promise<void> {
  return eventually(async () =>
    expect(await broker.metric('shoalmq_bridge_connected'), broker.log()).toBe(count),
  );
}
