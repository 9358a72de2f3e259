import { NONCE_BYTES, PROOF_BYTES } from '../../../../src/cluster/links/frames.js';
import type { ConnectionHandler, Opener, Prover } from '../../../../src/cluster/links/greeting.js';
import type { LinkStream } from '../../../../src/cluster/links/link.js';
import type { LinkSet } from '../../../../src/cluster/links/links.js';
import type { Network } from '../network.js';
import type { Thread } from './thread.js';

const RETRANSMIT_MS = 200;
/** The kernel gives a connection up instead of waiting this long for its next attempt. */
const RETRANSMIT_MS_MAX = 30_000;

export const TRUSTING: Prover = {
  nonce: () => Buffer.alloc(NONCE_BYTES),
  prove: () => new Uint8Array(PROOF_BYTES),
  verifies: () => true,
};

/** One direction of a TCP connection. What a cut holds up arrives after it, with the kernel's exponential back-off. */
export class Pipe {
  readonly #network: Network;
  readonly #from: Thread;
  readonly #to: Thread;
  readonly #unsent: (() => void)[] = [];
  #arrivesMs = 0;

  constructor(network: Network, from: Thread, to: Thread) {
    this.#network = network;
    this.#from = from;
    this.#to = to;
  }

  send(arrive: () => void): void {
    if (this.#unsent.push(arrive) === 1) this.#transmit(RETRANSMIT_MS);
  }

  #transmit(backOffMs: number): void {
    const { world, settings } = this.#network;
    if (this.#network.isBlocked(this.#from.node, this.#to.node, 'stream')) {
      if (backOffMs < RETRANSMIT_MS_MAX) world.after(backOffMs, () => this.#transmit(2 * backOffMs));
      return;
    }
    const delayMs = this.#from.blockedMs + settings.delayMs + this.#from.delays.jitterMs();
    this.#arrivesMs = Math.max(this.#arrivesMs, world.nowMs + delayMs);
    for (const arrive of this.#unsent.splice(0)) world.plan(this.#arrivesMs, this, 0, arrive);
  }

  happen(_: number, arrive: unknown): void {
    this.#to.post(arrive as () => void, this);
  }
}

/** One end of a link's connection. The load is too low for any link to be held. */
class Socket implements LinkStream {
  handler: ConnectionHandler | undefined;
  other!: Socket;
  readonly out: Pipe;

  constructor(network: Network, own: Thread, other: Thread) {
    this.out = new Pipe(network, own, other);
    own.sockets.add(this);
  }

  write(bytes: Buffer): boolean {
    const copy = Buffer.from(bytes);
    this.out.send(() => this.other.handler?.onData(copy, 0, copy.length));
    return true;
  }

  pause(): void {}

  resume(): void {}

  destroy(): void {
    this.handler = undefined;
    this.out.send(() => {
      const { handler } = this.other;
      this.other.handler = undefined;
      handler?.onClose('closed');
    });
  }
}

export function dial(
  network: Network,
  from: Thread,
  to: Thread,
  linkSet: LinkSet,
  opener: Opener,
): LinkStream {
  const [near, far] = [new Socket(network, from, to), new Socket(network, to, from)];
  [near.other, far.other, near.handler] = [far, near, opener];
  if (to.isDead) far.destroy();
  near.out.send(() => {
    if (near.handler === undefined) return;
    far.handler = linkSet.accept(far);
    far.out.send(() => near.handler && opener.onOpen());
  });
  return near;
}
