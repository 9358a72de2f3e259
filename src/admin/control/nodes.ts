/**
 * The way from a feature to its counterparts on other nodes. A question is a call by RPC, and a message travels through
 * the overlay, once and in order. Both are JSON, which the receiver checks with a schema. A schema ignores unknown fields,
 * so a release may add an optional field, but must not change the meaning of one.
 */
import { z } from 'zod';
import type { Agent, AgentOutput } from '../../cluster/overlay/agent.js';
import type { CallOptions } from '../../cluster/rpc/client.js';
import { type RpcFailure, type RpcResult, rpcFailure } from '../../cluster/rpc/failure.js';
import type { Reply } from '../../cluster/rpc/handler.js';
import { type Codec, defineService, type UnaryMethod, unary } from '../../cluster/rpc/service.js';
import type { HostId } from '../../cluster/underlay/message.js';
import type { HostEvent } from '../../cluster/underlay/underlay.js';
import { AssertionError, assert } from '../../common/base/assert.js';
import { bufferOf, NO_BYTES } from '../../common/base/bytes.js';
import type { Log } from '../../common/base/env.js';
import type { ClusterContext, ClusterPart } from './cluster.js';

export interface NodeName {
  readonly id: HostId;
  readonly name: string;
}

/** The outcome of a question to all nodes. Each list is sorted by name. */
export interface Responses<T> {
  readonly responses: readonly (NodeName & { readonly isSelf: boolean; readonly value: T })[];
  /** The members that did not answer in time, or whose release lacks the question. */
  readonly silent: readonly (NodeName & { readonly failure: RpcFailure })[];
  /** The nodes that the cluster has declared dead and still looks for. They were not asked. */
  readonly lost: readonly string[];
  /** The names of the silent and the lost nodes together. */
  readonly missing: readonly string[];
}

export interface NodeRequestSpec<Request extends object, Response> {
  readonly request: z.ZodType<Request>;
  readonly response: z.ZodType<Response>;
  /** Answers for this node. Undefined, or an error, tells the asking node that there is no response. */
  handle(request: NoInfer<Request>): NoInfer<Response | undefined | Promise<Response | undefined>>;
  /** The default is 1.5 s. */
  readonly deadlineMs?: number;
  /** True if the question must not be sent again when its outcome is unknown. */
  readonly isOnce?: boolean;
}

export interface ServiceOptions {
  /** The labels by which traffic directives choose among the nodes in {@link NodeRequest.requestAny}. */
  readonly groups?: readonly string[];
  /** False if this node only asks. */
  readonly isResponding?: boolean;
}

/** The messages of one feature between nodes. */
export interface ChannelSpec<Message> {
  /** Each node registers `member` under the overlay's agent of this name. */
  readonly agent: string;
  readonly member: string;
  readonly message: z.ZodType<Message>;
  onMessage(from: HostId, message: Message): void;
  /** Called when another node has opened the channel, and when it or this node is out of the cluster. */
  onJoined?(host: HostId): void;
  onLeft?(host: HostId): void;
}

export interface Channel<Message> {
  /** Sends a message to another node. Returns false if the node is unknown or its link is full. */
  tell(host: HostId, message: Message): boolean;
}

/** The request of a question that has no parameters. */
export const NOTHING = z.object({});

/** Returns a schema that trusts an object to have a type. It suits data that threads produce and check themselves. */
export function objectOf<T extends object>(): z.ZodType<T> {
  return z.custom<T>(value => typeof value === 'object' && value !== null);
}

const DEADLINE_MS = 1_500;
const NO_CLUSTER = rpcFailure('server-not-found', 'this node is in no cluster');

/** This node's view of the others. Without a cluster, and after leaving it, this node is the only member. */
export class Nodes implements ClusterPart {
  readonly self: NodeName;
  readonly log: Log;
  /** Undefined while this node is in no cluster. */
  context: ClusterContext | undefined;
  private readonly parts: ClusterPart[] = [];

  constructor(self: NodeName, log: Log) {
    this.self = self;
    this.log = log;
  }

  /** Returns the members, including this node, sorted by name. */
  members(): NodeName[] {
    const hosts = this.context?.hosts() ?? [this.self];
    return hosts.map(({ id, name }) => ({ id, name })).sort((one, other) => (one.name < other.name ? -1 : 1));
  }

  /** Returns the names of the lost nodes. A node that has returned under its name is not lost. */
  lost(): string[] {
    const names = new Set(this.context?.lost().map(({ name }) => name));
    for (const { name } of this.members()) names.delete(name);
    return [...names].sort();
  }

  /** Answers these questions from now on, as the RPC service `name`, and returns the means to ask them. */
  serve<Specs extends Record<string, NodeRequestSpec<object, unknown>>>(
    name: string,
    specs: Specs,
    { groups = [], isResponding = true }: ServiceOptions = {},
  ): { readonly [Key in keyof Specs]: NodeRequestOf<Specs[Key]> } {
    const requests = Object.entries(specs).map(([method, spec]) => new NodeRequest(this, name, method, spec));
    const each = <T>(of: (request: NodeRequest<object, unknown>) => T) =>
      Object.fromEntries(requests.map(one => [one.name, of(one)]));
    const service = defineService(
      name,
      each(one => one.method),
    );
    const handlers = each(one => (request: object, reply: Reply<unknown>) => {
      one.response(request).then(end => (end.kind === 'ok' ? reply.done(end.value) : reply.failed(end)));
    });
    this.follow({
      join({ rpc, self, own }) {
        // A node that only asks follows the service too, so that it can be given the service's traffic directives.
        rpc.view(name);
        if (isResponding) own(rpc.serve(service, handlers, { id: String(self.id), groups }));
      },
    });
    return each(one => one) as never;
  }

  channel<Message>(spec: ChannelSpec<Message>): Channel<Message> {
    const channel = new OverlayChannel(this, spec);
    this.follow(channel);
    return channel;
  }

  /** Passes the events of the cluster to a part that uses RPC or the overlay directly. */
  follow(part: ClusterPart): void {
    assert(this.context === undefined, 'features start before the node joins its cluster');
    this.parts.push(part);
  }

  join(context: ClusterContext): void {
    this.context = context;
    for (const part of this.parts) part.join(context);
  }

  onAgentOutput(output: AgentOutput): void {
    for (const part of this.parts) part.onAgentOutput?.(output);
  }

  refresh(event: HostEvent): void {
    for (const part of this.parts) part.refresh?.(event);
  }

  leftCluster(): void {
    this.context = undefined;
    for (const part of this.parts) part.leftCluster?.();
  }
}

/** Infers the types of a handler from the question's schemas. */
export function nodeRequest<Request extends object, Response>(
  spec: NodeRequestSpec<Request, Response>,
): NodeRequestSpec<Request, Response> {
  return spec;
}

type NodeRequestOf<Spec> =
  Spec extends NodeRequestSpec<infer Request, infer Response> ? NodeRequest<Request, Response> : never;

export class NodeRequest<Request extends object, Response> {
  readonly service: string;
  readonly name: string;
  /** The request names the asked node in its field `host`, whose server has that number as its id. */
  readonly method: UnaryMethod<Request & { readonly host?: HostId }, Response>;
  private readonly nodes: Nodes;
  private readonly spec: NodeRequestSpec<Request, Response>;

  constructor(nodes: Nodes, service: string, name: string, spec: NodeRequestSpec<Request, Response>) {
    this.nodes = nodes;
    this.service = service;
    this.name = name;
    this.spec = spec;
    this.method = unary<Request & { readonly host?: HostId }, Response>({
      request: json(spec.request),
      response: json(spec.response),
      idempotent: !spec.isOnce,
      balance: 'direct',
      key: ({ host }) => String(host),
      deadlineMs: spec.deadlineMs ?? DEADLINE_MS,
    });
  }

  /** Asks one node. This node's own answer has no deadline. */
  request(host: HostId, request: Request, options?: CallOptions): Promise<RpcResult<Response>> {
    if (host === this.nodes.self.id) return this.response(request);
    return this.call(this.method, { ...request, host }, options);
  }

  /** Asks all members at once, or those that `among` selects. */
  async requestAll(
    request: Request,
    options?: CallOptions & { readonly among?: (node: NodeName) => boolean },
  ): Promise<Responses<Response>> {
    const requested = this.nodes.members().filter(options?.among ?? (() => true));
    const lost = this.nodes.lost();
    const results = await Promise.all(requested.map(({ id }) => this.request(id, request, options)));
    const responses: Responses<Response>['responses'][number][] = [];
    const silent: Responses<Response>['silent'][number][] = [];
    for (const [at, result] of results.entries()) {
      const node = requested[at]!;
      if (result.kind !== 'ok') silent.push({ ...node, failure: result });
      else responses.push({ ...node, isSelf: node.id === this.nodes.self.id, value: result.value });
    }
    return { responses, silent, lost, missing: [...silent.map(({ name }) => name), ...lost].sort() };
  }

  /** Asks one of the nodes that answer. The traffic directive for `options.tenant` chooses it. */
  requestAny(request: Request, options?: CallOptions): Promise<RpcResult<Response>> {
    return this.call({ ...this.method, balance: 'weighted-round-robin', keyOf: () => '' }, request, options);
  }

  private async call(method: this['method'], request: Request, options?: CallOptions) {
    const client = this.nodes.context?.rpc.client({ name: this.service, methods: { [this.name]: method } });
    return (await client?.[this.name]?.request(request, options)) ?? NO_CLUSTER;
  }

  /** A request may come from another release, so only a violated invariant is allowed to end the process. */
  async response(request: Request): Promise<RpcResult<Response>> {
    const { self, log } = this.nodes;
    try {
      const value = await this.spec.handle(request);
      if (value !== undefined) return { kind: 'ok', value: value as Response };
    } catch (error) {
      if (error instanceof AssertionError) throw error;
      log.error({ question: `${this.service}/${this.name}`, err: error }, 'a question could not be answered');
    }
    return rpcFailure('unknown-outcome', `node ${self.name} could not answer`);
  }
}

class OverlayChannel<Message> implements Channel<Message>, ClusterPart {
  private readonly nodes: Nodes;
  private readonly spec: ChannelSpec<Message>;
  private readonly codec: Codec<Message>;
  private readonly others = new Set<HostId>();
  private joined: { readonly context: ClusterContext; readonly agent: Agent } | undefined;

  constructor(nodes: Nodes, spec: ChannelSpec<Message>) {
    this.nodes = nodes;
    this.spec = spec;
    this.codec = json(spec.message);
  }

  join(context: ClusterContext): void {
    this.joined = { context, agent: context.overlay.host(this.spec.agent) };
    this.joined.agent.register(this.spec.member, NO_BYTES);
  }

  tell(host: HostId, message: Message): boolean {
    const { member } = this.spec;
    const result = this.joined?.agent.unicast(member, host, member, this.codec.encode(message));
    this.joined?.context.overlayUsed();
    return result === 'sent';
  }

  onAgentOutput(output: AgentOutput): void {
    const { spec, nodes, others } = this;
    if (output.agent !== spec.agent || this.joined === undefined) return;
    if (output.kind === 'message') {
      const { host } = output.from;
      const message = this.codec.decode(output.bytes);
      if (message !== undefined) spec.onMessage(host, message);
      else nodes.log.warn({ host, channel: spec.agent }, "another node's message cannot be read");
    } else if (output.kind === 'member-joined' && output.member.host !== nodes.self.id) {
      others.add(output.member.host);
      spec.onJoined?.(output.member.host);
    } else if (output.kind === 'member-left' && others.delete(output.member.host))
      spec.onLeft?.(output.member.host);
  }

  leftCluster(): void {
    const context = this.joined?.context;
    this.joined = undefined;
    context?.overlay.unhost(this.spec.agent);
    for (const host of this.others) this.spec.onLeft?.(host);
    this.others.clear();
  }
}

function json<T>(schema: z.ZodType<T>): Codec<T> {
  return {
    encode: value => Buffer.from(JSON.stringify(value)),
    decode(bytes) {
      try {
        return schema.parse(JSON.parse(bufferOf(bytes).toString()));
      } catch {
        return undefined;
      }
    },
  };
}
