import type { Env } from '../../base/env.js';
import type { CounterBlock } from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';
import { readClusterKeys, readTls } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { isLoopback } from '../../config/security.js';
import type { HostList } from '../../contract/hosts.js';
import { Deliverer, type DelivererHandler, type LinkState } from '../../deliverer/deliverer.js';
import { LinkPort, type LinkSecurity } from '../../deliverer/io/link-port.js';
import type { Laggard } from '../../routes/host-stream.js';

/** What a worker thread is given to speak with those of other nodes; undefined in a node that is in no cluster. */
export interface LinksInput {
  readonly hosts: HostList;
  /** What all links of the thread together may hold, in bytes. */
  readonly bytesMax: number;
}

export type LinksControl =
  | HostList
  /** Certificates or keys have changed on disk. */
  | { readonly kind: 'renew-links' };

export type LinksReport =
  /** Other nodes reach this thread there. */
  | { readonly kind: 'linked'; readonly port: number }
  /** Whom this thread reaches; at each change. */
  | { readonly kind: 'link-states'; readonly states: readonly LinkState[] }
  /** match: once a second while there are some, and when there are none any more. */
  | { readonly kind: 'laggards'; readonly laggards: readonly Laggard[] };

/** What a node's links may hold, all threads together. */
export const NODE_LINK_BYTES_MAX = 256 * 1024 * 1024;

/** Between `cluster.port` and the first port for links is that of services. */
const PORTS_BEFORE = 2;
const TICK_MS = 100;
/** A link that is back within this many ticks is nobody's concern. */
const TICKS_BETWEEN_REPORTS = 10;

/** Binds the port of one thread: the first free one above that of services, so that a firewall can know them. */
export function listenForLinks(config: Config, group = ''): Promise<LinkPort> {
  const { host, port } = config.cluster;
  // Several nodes of one machine have neighbouring ports for their gossip, and need no firewall.
  const first = isLoopback(host) ? 0 : port + PORTS_BEFORE;
  return LinkPort.listen({ host, port: first, security: securityOf(config), realm: group });
}

function securityOf(config: Config): LinkSecurity {
  return { tls: readTls(config, 'rpc'), keys: readClusterKeys(config) };
}

export interface ThreadLinksOptions {
  readonly config: Config;
  readonly env: Env;
  /** One of SOLE_THREAD, or the number of the mqtt thread. */
  readonly shard: number;
  readonly input: LinksInput;
  readonly port: LinkPort;
  readonly counters: CounterBlock;
  readonly handler: DelivererHandler;
  readonly schedule: () => void;
  readonly report: (report: LinksReport) => void;
}

/** The links of one worker thread, as long as it lives. Its port is closed by whoever opened it. */
export class ThreadLinks implements Closable {
  readonly deliverer: Deliverer;
  private readonly options: ThreadLinksOptions;
  private readonly timer: NodeJS.Timeout;
  private ticks = 0;
  private reported = '';

  constructor(options: ThreadLinksOptions) {
    const { env, shard, handler, port, counters, schedule, input } = options;
    this.options = options;
    this.deliverer = new Deliverer({
      ...{ env, shard, handler, counters, schedule },
      hosts: input.hosts,
      bytesMax: input.bytesMax,
      dialer: port,
      prover: port.prover,
    });
    port.serve(this.deliverer);
    this.timer = setInterval(() => this.tick(), TICK_MS);
    options.report({ kind: 'linked', port: port.port });
  }

  private tick(): void {
    this.deliverer.tick();
    if (++this.ticks % TICKS_BETWEEN_REPORTS !== 0) return;
    const states = this.deliverer.states();
    const form = states.map(({ host, isUp, why }) => `${host} ${isUp} ${why}`).join('\n');
    if (form === this.reported) return;
    this.reported = form;
    this.options.report({ kind: 'link-states', states });
  }

  onControl(control: LinksControl): void {
    const { config, port, env } = this.options;
    if (control.kind === 'hosts') this.deliverer.hosts(control);
    else {
      try {
        port.renew(securityOf(config));
      } catch (error) {
        env.log.error(
          { err: error },
          'links to other nodes go on with the certificates and keys that they had',
        );
      }
    }
  }

  close(): void {
    clearInterval(this.timer);
    this.deliverer.close();
  }
}
