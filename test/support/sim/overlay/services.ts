import type { AgentOutput } from '../../../../src/cluster/overlay/agent.js';
import type { Overlay } from '../../../../src/cluster/overlay/overlay.js';
import { Rpc, type RunningServer } from '../../../../src/cluster/rpc/rpc.js';
import { defineService, unary } from '../../../../src/cluster/rpc/service.js';
import type { RpcChannel } from '../../../../src/cluster/rpc/transport.js';
import type { Env } from '../../../../src/common/base/env.js';
import { nothing } from '../../unit/cluster/rpc/bank.js';
import type { SeededRandom } from '../random.js';

/** The service is never called, because the simulation covers only service discovery. */
const service = defineService('sim', {
  ping: unary({ request: nothing, response: nothing, balance: 'weighted-round-robin' }),
});

const GROUPS = ['red', 'blue', 'green'] as const;
const PREFIXES = ['', 'a', 'ac', 'acme-', 'b'] as const;

/** The services of one host: a server that comes and goes, and directives that change. */
export class Services {
  private readonly rpc: Rpc;
  private readonly label: string;
  private readonly address: string;
  private readonly turns: (() => void)[] = [];
  private server: RunningServer;
  private servers = 0;

  /** `used` is called when the overlay has something to send. */
  constructor(overlay: Overlay, env: Env, label: string, used: () => void) {
    this.label = label;
    this.address = `${overlay.self.address.replace(/:\d+$/, '')}:${overlay.self.id % 60_000}`;
    this.rpc = new Rpc({
      self: overlay.self.id,
      address: this.address,
      version: '1',
      env,
      transport: { open: silentChannel },
      overlay,
      soon: run => this.turns.push(run),
      overlayUsed: used,
    });
    this.server = this.serve([]);
  }

  act(random: SeededRandom): void {
    const dice = random.below(100);
    const view = this.rpc.view(service.name);
    const prefix = random.pick(PREFIXES);
    if (dice < 50) this.replace(random);
    else if (dice < 80) view.setTraffic(prefix, { [random.pick(GROUPS)]: random.below(11), '': 1 });
    else view.unsetTraffic(prefix);
    this.settle();
  }

  onTurn(outputs: readonly AgentOutput[]): void {
    this.rpc.onAgentOutputs(outputs);
    this.rpc.tick();
    this.settle();
  }

  /** Describes this host's view of the service. */
  picture(): string {
    const view = this.rpc.view(service.name);
    const servers = view.servers().map(({ host, announcement }) => {
      const { id, address, groups, draining } = announcement;
      return `${id} of ${host} at ${address}: ${groups.join(' ')}${draining ? ', draining' : ''}`;
    });
    const traffic = view.traffic().map(({ prefix, weights }) => `${prefix}* ${JSON.stringify(weights)}`);
    return [...servers.sort(), ...traffic].join('\n');
  }

  /**
   * Reports that the host does not see its own server, or keeps more state than its view needs. Returns undefined
   * otherwise.
   */
  fault(): string | undefined {
    const servers = this.rpc.view(service.name).servers();
    const own = servers.filter(({ isLocal }) => isLocal).map(({ announcement }) => announcement.id);
    if (own.join(' ') !== this.server.id)
      return `knows "${own.join(' ')}" of itself, serves ${this.server.id}`;
    const { links, served } = this.rpc.entries();
    const others = new Set(servers.map(({ announcement }) => announcement.address));
    others.delete(this.address);
    if (links !== others.size) return `has ${links} channels for ${others.size} addresses`;
    return served === 1 ? undefined : `serves ${served} servers`;
  }

  private replace(random: SeededRandom): void {
    const before = this.server;
    if (random.chance(0.5)) before.close();
    else before.drain({ graceMs: 300, timeoutMs: 2_000 }, () => {});
    this.server = this.serve(random.chance(0.3) ? [] : [random.pick(GROUPS)]);
  }

  private serve(groups: readonly string[]): RunningServer {
    this.servers++;
    const id = `${this.label}-${this.servers}`;
    return this.rpc.serve(service, { ping: (_request, reply) => reply.done(null) }, { id, groups });
  }

  private settle(): void {
    for (let run = this.turns.shift(); run !== undefined; run = this.turns.shift()) run();
  }
}

function silentChannel(address: string): RpcChannel {
  const nobody = (): never => {
    throw new Error('nobody calls');
  };
  return { address, onState: undefined, unary: nobody, stream: nobody, connect() {}, close() {} };
}
