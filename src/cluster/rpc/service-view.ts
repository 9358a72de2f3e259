import type { Env } from '../../common/base/env.js';
import type { Agent, AgentMember, AgentOutput, SharedMap } from '../overlay/agent.js';
import type { Agenda } from './agenda.js';
import { type Announcement, encodeAnnouncement } from './announcement.js';
import type { Context } from './context.js';
import { Directory, type Server } from './directory.js';
import type { RpcLinks } from './link.js';
import { Routing } from './routing.js';
import {
  type Directive,
  Directives,
  decodeWeights,
  directiveKey,
  encodeWeights,
  prefixOf,
} from './traffic.js';
import type { RpcEndpoint } from './transport.js';

const TRAFFIC_MAP = 'traffic';

export interface ServiceViewParts {
  readonly agenda: Agenda;
  readonly env: Env;
  readonly links: RpcLinks;
  used(): void;
  localEndpoint(member: AgentMember): RpcEndpoint<unknown> | undefined;
}

/** A snapshot of one server, for reports and metrics. */
export interface ServerRow {
  readonly announcement: Announcement;
  readonly host: number;
  readonly isLocal: boolean;
  /** How many milliseconds the server has been out of rotation for lack of a connection, or -1 if it is in rotation. */
  readonly brokenForMs: number;
  /** Counts of this node's calls and streams to the server: open now, started since it became known, and failed. */
  readonly underWay: number;
  readonly begun: number;
  readonly failed: number;
}

/** One service as this node knows it: its agent, servers and directives, and how its own servers are announced. */
export class ServiceView {
  readonly service: string;
  readonly context: Context;
  private readonly agent: Agent;
  private readonly map: SharedMap;
  private readonly parts: ServiceViewParts;
  private readonly directory: Directory;
  private readonly directives = new Directives();
  private readonly routing: Routing;
  /** The map holds more than DIRECTIVES_MAX directives, because several nodes added some concurrently. */
  private isOverfull = false;

  constructor(service: string, agent: Agent, parts: ServiceViewParts) {
    this.service = service;
    this.agent = agent;
    this.parts = parts;
    this.map = agent.map(TRAFFIC_MAP);
    this.readDirectives(this.map.keys());
    const { env, agenda, links } = parts;
    const onMalformed = (member: AgentMember) =>
      env.log.warn(
        { service, host: member.host, member: member.name },
        'ignoring a malformed server announcement',
      );
    this.directory = new Directory(links, agenda, {
      localEndpoint: member => parts.localEndpoint(member),
      changed: () => this.routing.invalidate(),
      malformed: onMalformed,
    });
    this.routing = new Routing(service, this.directory, this.directives, env.random);
    this.context = {
      agenda,
      random: env.random,
      routing: this.routing,
      isClosed: false,
    };
    this.directory.addAll(agent.members());
  }

  /** Sorted by id. */
  servers(): readonly ServerRow[] {
    return [...this.directory.servers()]
      .map(server => rowOf(server, this.parts.agenda.nowMs))
      .sort((a, b) => compare(a.announcement.id, b.announcement.id));
  }

  /** Connects to all servers without waiting for a first call, so that `servers()` shows which ones are unreachable. */
  connect(): void {
    for (const { link } of this.directory.servers()) link?.channel.connect();
  }

  traffic(): readonly Directive[] {
    return this.directives.all();
  }

  directiveFor(tenant: string): Directive | undefined {
    return this.directives.find(tenant);
  }

  /**
   * Sets a directive, at once on this node and on others when the map has replicated. Returns false and changes nothing
   * if there are too many. The caller must have checked `weights` (`isWeights`) and the prefix (`isTenantPrefix`).
   */
  setTraffic(prefix: string, weights: Directive['weights']): boolean {
    if (this.directives.isFull && this.directives.get(prefix) === undefined) return false;
    if (!this.map.set(directiveKey(prefix), encodeWeights(weights), false)) return false;
    this.readDirectives([directiveKey(prefix)]);
    this.routing.invalidate();
    this.parts.used();
    return true;
  }

  unsetTraffic(prefix: string): void {
    this.map.delete(directiveKey(prefix));
    this.readDirectives([directiveKey(prefix)]);
    this.routing.invalidate();
    this.parts.used();
  }

  /** Registers a server of this process, or tells that it has changed. */
  announce(announcement: Announcement): void {
    this.agent.register(announcement.id, encodeAnnouncement(announcement));
    this.parts.used();
  }

  withdraw(id: string): void {
    this.agent.deregister(id);
    this.parts.used();
  }

  onOutput(output: AgentOutput): void {
    switch (output.kind) {
      case 'member-joined':
      case 'member-updated':
      case 'member-left':
        this.directory.onMember(output.kind, output.member);
        return;
      case 'map-changed':
        if (output.map !== TRAFFIC_MAP) return;
        this.readDirectives(output.keys);
        this.routing.invalidate();
        return;
      default:
    }
  }

  close(): void {
    this.context.isClosed = true;
    this.directory.close();
  }

  private readDirectives(keys: Iterable<string>): void {
    let isFreed = false;
    for (const key of keys) {
      const prefix = prefixOf(key);
      if (prefix === undefined) continue;
      const bytes = this.map.get(key);
      const weights = bytes === undefined ? undefined : decodeWeights(bytes);
      const { log } = this.parts.env;
      if (weights === undefined) {
        isFreed ||= this.directives.get(prefix) !== undefined;
        this.directives.delete(prefix);
        if (bytes !== undefined)
          log.warn({ service: this.service, prefix }, 'ignoring a malformed traffic directive');
      } else if (!this.directives.set({ prefix, weights })) {
        this.isOverfull = true;
        log.warn({ service: this.service, prefix }, 'too many traffic directives');
      }
    }
    if (isFreed) this.takeOverfull();
  }

  /** Loads the directives that did not fit earlier, so that all nodes end up with the same ones. */
  private takeOverfull(): void {
    if (!this.isOverfull) return;
    this.isOverfull = false;
    this.readDirectives(this.map.keys());
  }
}

function rowOf(server: Server, nowMs: number): ServerRow {
  const { announcement, host, isLocal, link, underWay, begun, failed } = server;
  const brokenForMs = link?.isBroken === true ? nowMs - link.brokenSinceMs : -1;
  return { announcement, host, isLocal, brokenForMs, underWay, begun, failed };
}

function compare(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
