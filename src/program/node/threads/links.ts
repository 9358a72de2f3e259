import { readClusterKeys, readTls } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { isLoopback } from '../../../broker/config/security.js';
import type { Laggard } from '../../../broker/routes/host-stream.js';
import { LinkPort, type LinkSecurity } from '../../../cluster/links/io/link-port.js';
import { LinkSet, type LinkSetHandler, type LinkState, STALL_TICKS } from '../../../cluster/links/links.js';
import type { Env, MonotonicClock } from '../../../common/base/env.js';
import type { CounterBlock } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import type { HostList } from '../../../common/contract/hosts.js';

/** The input that a worker thread needs for links to other nodes. A standalone node has none. */
export interface LinksInput {
  readonly hosts: HostList;
  /** The number of bytes that all links of the thread may buffer together. */
  readonly bytesMax: number;
}

export type LinksControl =
  | HostList
  /** Certificates or keys have changed on disk. */
  | { readonly kind: 'renew-links' };

export type LinksReport =
  /** The port at which other nodes reach this thread. */
  | { readonly kind: 'linked'; readonly port: number }
  /** The state of each link of this thread, sent after a change. */
  | { readonly kind: 'link-states'; readonly states: readonly LinkState[] }
  /** The match thread sends this once a second while hosts lag, and once more when none does. */
  | { readonly kind: 'laggards'; readonly laggards: readonly Laggard[] };

/** The number of bytes that the links of all threads of a node may buffer together. */
export const NODE_LINK_BYTES_MAX = 256 * 1024 * 1024;

/** Link ports start at `cluster.port` + 2, because the RPC port lies in between. */
const PORTS_BEFORE = 2;
const TICK_MS = 100;
/** Link states are sampled only this often, so that most short outages are not reported. */
const TICKS_BETWEEN_REPORTS = 10;

/** Binds a thread's link port: the first free port above the RPC port, so that firewall rules can predict it. */
export async function listenForLinks(config: Config, group = ''): Promise<LinkPort> {
  const { host, port } = config.cluster;
  const { internalBindings } = config.node;
  // On loopback any port is used: nodes on one machine have adjacent cluster ports and need no firewall.
  const first = isLoopback(host) ? 0 : port + PORTS_BEFORE;
  const security = await securityOf(config);
  return LinkPort.listen({ host, port: first, security, realm: group, internalBindings });
}

async function securityOf(config: Config): Promise<LinkSecurity> {
  return { tls: await readTls(config, 'rpc'), keys: await readClusterKeys(config) };
}

export interface ThreadLinksOptions {
  readonly config: Config;
  readonly env: Env<MonotonicClock>;
  /** A SOLE_THREAD value, or the number of the mqtt thread. */
  readonly shard: number;
  readonly input: LinksInput;
  readonly port: LinkPort;
  readonly counters: CounterBlock;
  readonly handler: LinkSetHandler;
  readonly schedule: () => void;
  readonly report: (report: LinksReport) => void;
}

/** The links from one worker thread to other nodes. The code that opened the link port must close it. */
export class ThreadLinks implements Closable {
  readonly linkSet: LinkSet;
  private readonly options: ThreadLinksOptions;
  private readonly timer: NodeJS.Timeout;
  private ticks = 0;
  private reported = '';
  /** Renewals run one after the other, so that older files never replace newer ones. */
  private renewing = Promise.resolve();

  constructor(options: ThreadLinksOptions) {
    const { env, shard, handler, port, counters, schedule, input } = options;
    this.options = options;
    this.linkSet = new LinkSet({
      env,
      shard,
      handler,
      counters,
      schedule,
      hosts: input.hosts,
      bytesMax: input.bytesMax,
      // An operator who makes the cluster wait longer for a silent node means its links too.
      stallTicks: STALL_TICKS * Math.max(1, options.config.cluster.probeIntervalMs / 1_000),
      dialer: port,
      prover: port.prover,
    });
    port.serve(this.linkSet);
    this.timer = setInterval(() => this.tick(), TICK_MS);
    options.report({ kind: 'linked', port: port.port });
  }

  private tick(): void {
    this.linkSet.tick();
    if (++this.ticks % TICKS_BETWEEN_REPORTS !== 0) return;
    const states = this.linkSet.states();
    const fingerprint = states
      .map(({ id, isUp, isStalled, why }) => `${id} ${isUp} ${isStalled} ${why}`)
      .join('\n');
    if (fingerprint === this.reported) return;
    this.reported = fingerprint;
    this.options.report({ kind: 'link-states', states });
  }

  onControl(control: LinksControl): void {
    if (control.kind === 'hosts') this.linkSet.hosts(control);
    else this.renewing = this.renewing.then(() => this.renew());
  }

  private async renew(): Promise<void> {
    const { config, port, env } = this.options;
    try {
      port.renew(await securityOf(config));
    } catch (error) {
      env.log.error(
        { err: error },
        'cannot load the changed certificates or keys; links to other nodes keep the previous ones',
      );
    }
  }

  close(): void {
    clearInterval(this.timer);
    this.linkSet.close();
  }
}
