/**
 * Component `rpc` lets a node call a service on any node, without knowing where it runs. A service is declared once with
 * its types. Its servers are discovered through the overlay, and calls are balanced among them.
 *
 * | file | purpose |
 * | --- | --- |
 * | service.ts, table.ts | `defineService`: one descriptor from which all types derive; FlatBuffers codecs for it |
 * | client.ts | `Client`: a caller for each method |
 * | unary-call.ts, bidi-stream.ts | the client side of the two kinds of methods |
 * | handler.ts | `Handlers`: the interface that a server implements |
 * | server.ts, registry.ts, served.ts, served-*.ts | the server side of the two kinds |
 * | drain.ts | the graceful shutdown of a server |
 * | transport.ts | `RpcTransport`, `RpcEndpoint`: the transport interface, implemented by in-process.ts and io/ |
 * | wire.ts | encoding of values: bytes for other processes, the values themselves within this one |
 * | announcement.ts, directory.ts, link.ts | the known servers, and whether they are reachable |
 * | traffic.ts, routing.ts, weighted-round-robin.ts | the choice of a server for a call |
 * | service-view.ts | all of the above for one service |
 * | agenda.ts | deferred tasks and timers |
 *
 * ## How a call finds its server
 *
 * The servers of service S are the members of the agent `rpc.S`, and their metadata holds id, address and groups. The
 * directive with the longest matching tenant prefix (in the agent's map `traffic`) weights the groups. Without a
 * directive, calls go to the untagged servers. The matching servers form a pool, which is built once per directive and
 * change, and weighted round robin picks from it. A `direct` call names its server instead. A server in this process
 * is called by reference without a codec, and behaves the same otherwise.
 *
 * A server is out of rotation while its connection is down. Reconnecting backs off, but is tried once a second while
 * calls have no other server. A server also leaves the rotation when it announces a drain, and for good when the
 * overlay reports it gone, which also fails its pending calls.
 *
 * ## Invariants
 *
 * - Every call is answered once, by its deadline, and never synchronously. Failures are values.
 * - A request is sent again only if its method is idempotent or it has certainly not been started.
 * - Caller and callee never run on the same stack, even within one process.
 *
 * ## Limits
 *
 * `CALLS_MAX` limits the calls of one method, and `ServerLimits` those of one server.
 * `messageBytesMax` limits a message, `ATTEMPTS_MAX` and the deadline limit retries, and
 * `DIRECTIVES_MAX` limits directives. Past a limit the response is `throttled`, or `write` returns false.
 * `GrpcServerOptions` and `GrpcTransportOptions` limit connections (in total and per address), buffered bytes and
 * connection attempts.
 *
 * ## Differences from BifroMQ
 *
 * - There are no pipelines and no consistent hashing, because no service needs them.
 * - A tenant whose groups are empty gets `server-not-found` with the directive in the message. BifroMQ only documents
 *   the case.
 * - A local server is recognized by its endpoint, not by a process id in the announcement.
 *
 * This component has no timers of its own. Its driver calls `tick` at or after `nextDeadlineMs` and passes on the
 * agents' output.
 */

import type { Env } from '../../common/base/env.js';
import type { Agent, AgentOutput } from '../overlay/agent.js';
import type { HostId } from '../underlay/message.js';
import { Agenda } from './agenda.js';
import type { Announcement } from './announcement.js';
import { type Client, makeClient } from './client.js';
import { Drain, type DrainOptions } from './drain.js';
import type { Handlers } from './handler.js';
import { InProcessChannel } from './in-process.js';
import { RpcLinks } from './link.js';
import { Registry } from './registry.js';
import { SERVER_LIMITS, ServedService, type ServerLimits } from './served.js';
import { Endpoint } from './server.js';
import type { Methods, Service } from './service.js';
import { ServiceView } from './service-view.js';
import type { RpcEndpoint, RpcTransport } from './transport.js';
import { BYTES, VALUES } from './wire.js';

/** The dependencies of {@link Rpc}, and the hooks by which it is driven. */
export interface RpcOptions {
  readonly self: HostId;
  /** The address of this node's transport, as `host:port`. */
  readonly address: string;
  readonly version: string;
  readonly env: Env;
  readonly transport: RpcTransport;
  readonly overlay: AgentHost;
  /** Calls `run` once, soon, with an empty stack: `queueMicrotask`, or a simulator's own queue. */
  soon(run: () => void): void;
  /** Like `soon`, but after timers and I/O: `setImmediate`. */
  later?(run: () => void): void;
  /** The next deadline is earlier than it was. */
  wake?(dueMs: number): void;
  /** An agent was used: the overlay has something to send. */
  overlayUsed?(): void;
}

/** The part of the overlay that RPC needs. */
export interface AgentHost {
  host(name: string): Agent;
  unhost(name: string): void;
}

export interface ServeOptions {
  /** The server's id, unique within its service. It is new at each start, unless callers address it (`direct`). */
  readonly id: string;
  readonly groups?: readonly string[];
  readonly attributes?: Readonly<Record<string, string>>;
  readonly limits?: ServerLimits;
}

/** A server of this process; its owner closes it. */
export interface RunningServer {
  readonly id: string;
  /**
   * Announces the drain, refuses new work after `graceMs`, waits for pending work and deregisters, all within
   * `timeoutMs`. `done` is told whether all work was finished.
   */
  drain(options: DrainOptions, done: (isFinished: boolean) => void): void;
  /** Deregisters at once. Calls in progress fail with `unknown-outcome`. */
  close(): void;
}

export class Rpc {
  /** The receiver of the calls and streams that a server transport accepts. */
  readonly endpoint: RpcEndpoint;
  private readonly options: RpcOptions;
  private readonly agenda: Agenda;
  private readonly links: RpcLinks;
  private readonly views = new Map<string, ServiceView>();
  private readonly registry = new Registry();
  private readonly servers = new Set<RunningServer>();
  private readonly local: InProcessChannel<unknown>;

  constructor(options: RpcOptions) {
    this.options = options;
    const { env } = options;
    this.agenda = new Agenda(env.clock, {
      soon: run => options.soon(run),
      ...(options.later === undefined ? {} : { later: run => options.later!(run) }),
      wake: dueMs => options.wake?.(dueMs),
    });
    this.links = new RpcLinks(options.transport, this.agenda, env.random);
    this.endpoint = new Endpoint(BYTES, this.registry) as RpcEndpoint;
    const values = new Endpoint(VALUES, this.registry);
    this.local = new InProcessChannel<unknown>(options.address, values, this.agenda);
  }

  /** Returns a typed client. All clients of a service share their knowledge of its servers. */
  client<M extends Methods>(service: Service<M>): Client<M> {
    return makeClient(service, this.view(service.name).context);
  }

  /** Starts a server and announces it to the cluster. Throws AssertionError for an id that this node already serves. */
  serve<M extends Methods>(service: Service<M>, handlers: Handlers<M>, options: ServeOptions): RunningServer {
    const announcement: Announcement = {
      id: options.id,
      address: this.options.address,
      groups: options.groups ?? [],
      attributes: options.attributes ?? {},
      version: this.options.version,
      draining: false,
    };
    const limits = options.limits ?? SERVER_LIMITS;
    const served = new ServedService(service, handlers, announcement, limits, this.agenda);
    const view = this.view(service.name);
    this.registry.add(served);
    view.announce(announcement);
    const drain = new Drain(served, this.agenda, view);
    const server: RunningServer = {
      id: options.id,
      drain: (drainOptions, done) =>
        drain.begin(drainOptions, isFinished => {
          this.forget(served, server);
          done(isFinished);
        }),
      close: () => {
        drain.close();
        this.forget(served, server);
      },
    };
    this.servers.add(server);
    return server;
  }

  private forget(served: ServedService, server: RunningServer): void {
    this.registry.delete(served);
    this.servers.delete(server);
  }

  /** Returns this node's view of a service: its servers, their state and its directives. */
  view(service: string): ServiceView {
    let view = this.views.get(service);
    if (view === undefined) {
      const { self, env, overlay } = this.options;
      const used = () => this.options.overlayUsed?.();
      view = new ServiceView(service, overlay.host(agentName(service)), {
        agenda: this.agenda,
        env,
        links: this.links,
        used,
        localEndpoint: member =>
          member.host === self && this.registry.has(service, member.name) ? this.local : undefined,
      });
      this.views.set(service, view);
      used();
    }
    return view;
  }

  /** Names of the services that this node calls or serves. */
  services(): readonly string[] {
    return [...this.views.keys()].sort();
  }

  /** Handles the output of the overlay's agents, and ignores agents that are not RPC services. */
  onAgentOutputs(outputs: readonly AgentOutput[]): void {
    for (const output of outputs) {
      if (output.agent.startsWith(AGENT_PREFIX))
        this.views.get(output.agent.slice(AGENT_PREFIX.length))?.onOutput(output);
    }
  }

  tick(): void {
    this.agenda.tick();
  }

  /** Returns the next deadline by the monotonic clock, or Infinity if nothing is due. */
  nextDeadlineMs(): number {
    return this.agenda.nextDeadlineMs;
  }

  /** Returns the size of every internal collection, so that tests can check that none grows without bound. */
  entries(): Readonly<Record<string, number>> {
    return {
      agenda: this.agenda.size,
      links: this.links.size,
      served: this.registry.size,
      views: this.views.size,
    };
  }

  /** Ends everything: servers are deregistered, calls under way fail. */
  close(): void {
    for (const server of [...this.servers]) server.close();
    for (const [service, view] of this.views) {
      view.close();
      this.options.overlay.unhost(agentName(service));
    }
    this.views.clear();
    this.links.closeAll();
    // This fails the calls that are waiting for a retry.
    this.agenda.expire();
    this.options.overlayUsed?.();
  }
}

const AGENT_PREFIX = 'rpc.';

function agentName(service: string): string {
  return AGENT_PREFIX + service;
}
