import { assert } from '../../../common/base/assert.js';
import type { Env } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import type { AgentOutput } from '../../overlay/agent.js';
import { formatAddress } from '../../underlay/io/address.js';
import type { StreamTls } from '../../underlay/io/stream-tls.js';
import type { HostId } from '../../underlay/message.js';
import { type AgentHost, Rpc, type RunningServer } from '../rpc.js';
import type { RpcEndpoint, RpcTransport } from '../transport.js';
import { GrpcServer } from './grpc-server.js';
import { GrpcTls } from './grpc-tls.js';
import { GrpcTransport } from './grpc-transport.js';

export interface RpcHostOptions {
  readonly self: HostId;
  readonly version: string;
  readonly env: Env;
  /** The address to bind. Port 0 selects any free port. */
  readonly host: string;
  readonly port: number;
  /** The host name or address at which other nodes reach the bound port. */
  readonly announcedHost: string;
  readonly tls: StreamTls | undefined;
  readonly overlay: AgentHost;
  /** Schedules the driver because the overlay has something to send. */
  overlayUsed(): void;
}

/** The longest delay of the timer. */
const SLEEP_MAX_MS = 60_000;

/** How long a draining server still accepts calls. Callers learn of the drain within some tenths of a second. */
const GRACE_MS_MAX = 300;

/** Connects the RPC layer to the gRPC port, a timer and the overlay's driver. It runs on the main thread. */
export class RpcHost implements Closable {
  readonly rpc: Rpc;
  readonly transport: RpcTransport;
  readonly address: string;
  readonly server: GrpcServer;
  private readonly env: Env;
  private readonly tls: GrpcTls | undefined;
  private readonly servers: RunningServer[] = [];
  private timer: NodeJS.Timeout | undefined;
  private armedMs = Number.POSITIVE_INFINITY;
  private isOverlayScheduled = false;
  private isClosed = false;

  private constructor(options: RpcHostOptions, server: GrpcServer, tls: GrpcTls | undefined) {
    const { self, version, env, overlay } = options;
    this.env = env;
    this.server = server;
    this.tls = tls;
    this.address = formatAddress(options.announcedHost, server.port);
    this.transport = new GrpcTransport({ tls });
    this.rpc = new Rpc({
      self,
      address: this.address,
      version,
      env,
      transport: this.transport,
      overlay,
      soon: queueMicrotask,
      later: run => void setImmediate(run),
      wake: dueMs => this.wake(dueMs),
      overlayUsed: () => this.scheduleOverlay(options),
    });
  }

  /** Binds the port. Throws SHOAL_LISTEN_IN_USE, SHOAL_LISTEN_FAILED, SHOAL_TLS_CERTIFICATE. */
  static async open(options: RpcHostOptions): Promise<RpcHost> {
    const { host, port } = options;
    const tls = options.tls === undefined ? undefined : new GrpcTls(options.tls);
    // The port is bound first, because services announce an address that contains it.
    let opened: RpcHost | undefined;
    const endpoint: RpcEndpoint = {
      unary: (method, body, context, sink) => endpointOf(opened).unary(method, body, context, sink),
      stream: (method, context, sink) => endpointOf(opened).stream(method, context, sink),
    };
    const server = await GrpcServer.listen(endpoint, { host, port, tls: options.tls });
    opened = new RpcHost(options, server, tls);
    return opened;
  }

  /** Registers a server to be drained together with this node's other services. */
  own(server: RunningServer): void {
    this.servers.push(server);
  }

  onAgentOutput(output: AgentOutput): void {
    this.rpc.onAgentOutputs([output]);
  }

  /** Uses new TLS files for future connections, if TLS was on from the start. Throws SHOAL_TLS_CERTIFICATE. */
  renewTls(tls: StreamTls): void {
    this.tls?.renew(tls);
    this.server.renewTls(tls);
  }

  /** Announces the drain to callers and lets running calls finish within `timeoutMs`. Nothing is served afterwards. */
  async drain(timeoutMs: number): Promise<void> {
    const graceMs = Math.min(GRACE_MS_MAX, timeoutMs / 4);
    const endMs = this.env.clock.monotonicMs() + timeoutMs;
    const drained = this.servers.map(server => {
      return new Promise(resolve => server.drain({ graceMs, timeoutMs }, resolve));
    });
    this.servers.length = 0;
    await Promise.all(drained);
    await this.server.drain(Math.max(0, endMs - this.env.clock.monotonicMs()));
  }

  /** Aborts running calls and closes the port. */
  async close(): Promise<void> {
    if (this.isClosed) return;
    this.isClosed = true;
    clearTimeout(this.timer);
    this.rpc.close();
    await this.server.close();
  }

  private wake(dueMs: number): void {
    if (this.isClosed || dueMs >= this.armedMs) return;
    clearTimeout(this.timer);
    this.armedMs = dueMs;
    const waitMs = Math.ceil(dueMs - this.env.clock.monotonicMs());
    this.timer = setTimeout(() => this.tick(), Math.min(Math.max(waitMs, 0), SLEEP_MAX_MS));
  }

  private tick(): void {
    this.armedMs = Number.POSITIVE_INFINITY;
    this.rpc.tick();
    const dueMs = this.rpc.nextDeadlineMs();
    if (dueMs !== Number.POSITIVE_INFINITY) this.wake(dueMs);
  }

  /** Drives the overlay in a microtask: once for all changes to agents, and never from inside an agent's callback. */
  private scheduleOverlay({ overlayUsed }: RpcHostOptions): void {
    if (this.isOverlayScheduled) return;
    this.isOverlayScheduled = true;
    queueMicrotask(() => {
      this.isOverlayScheduled = false;
      overlayUsed();
    });
  }
}

function endpointOf(host: RpcHost | undefined): RpcEndpoint {
  assert(host !== undefined, 'a connection takes a turn of the event loop, and the host is made in this one');
  return host.rpc.endpoint;
}
