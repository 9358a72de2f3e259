import { type ChannelOptions, experimental } from '@grpc/grpc-js';

type Listener = experimental.ResolverListener;
type Endpoints = Parameters<Listener>[0];
type Address = experimental.SubchannelAddress;
type Target = experimental.GrpcUri;

const SCHEME = 'shoalmq';
const DIAL_KEY = 'shoalmq.dial';

/**
 * Owns the sockets of one gRPC channel, because gRPC leaks those of an abandoned attempt. A socket to a host that does
 * not accept stays until the kernel times out, minutes later, and one to a host that accepts but never speaks stays
 * forever. gRPC also retries a second after a failed attempt, even on a closed channel.
 */
export class Dial {
  private readonly sockets = new AbortController();
  private isOver = false;

  /** Prevents new sockets. */
  end(): void {
    this.isOver = true;
  }

  /** Prevents new sockets and destroys the existing ones. */
  abort(): void {
    this.isOver = true;
    this.sockets.abort();
  }

  /** Returns the target and options for a channel to `host:port` whose sockets this object owns. */
  to(address: string, options: ChannelOptions): { target: string; options: ChannelOptions } {
    return { target: `${SCHEME}:${address}`, options: { ...options, [DIAL_KEY]: this } };
  }

  /** Adds the abort signal to an address. gRPC passes resolved addresses unchanged to `net.connect`, which reads it. */
  own(address: Address): Address {
    const dial = this;
    return {
      ...address,
      get signal(): AbortSignal {
        if (dial.isOver) throw new Error('the channel is closed');
        return dial.sockets.signal;
      },
    } as Address;
  }
}

class DiallingResolver implements experimental.Resolver {
  private readonly inner: experimental.Resolver;

  constructor({ path }: Target, listener: Listener, options: ChannelOptions) {
    const dial = options[DIAL_KEY] as Dial;
    const owned: Listener = (endpoints, ...more) => listener(ownedBy(dial, endpoints), ...more);
    this.inner = experimental.createResolver({ scheme: 'dns', path }, owned, options);
  }

  static getDefaultAuthority({ path }: Target): string {
    return path;
  }

  updateResolution(): void {
    this.inner.updateResolution();
  }

  destroy(): void {
    this.inner.destroy();
  }
}

experimental.registerResolver(SCHEME, DiallingResolver);

function ownedBy(dial: Dial, endpoints: Endpoints): Endpoints {
  if (!endpoints.ok) return endpoints;
  const all = endpoints.value.map(({ addresses }) => ({
    addresses: addresses.map(address => dial.own(address)),
  }));
  return experimental.statusOrFromValue(all);
}
