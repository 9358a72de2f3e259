import type { VirtualTarget, Wire } from '../../e2e/client/wire.js';
import { FakeSocket } from '../../unit/broker/mqtt/fake-socket.js';
import type { WholeNode } from './node.js';
import type { Thread } from './thread.js';
import type { DeviceWorld } from './world.js';

const DELAY_MS = 0.05;

/** Returns the place at which the clients of test/support/model connect to a node. Any of its mqtt threads may accept them. */
export function targetOf(at: WholeNode): VirtualTarget {
  const { world } = at;
  const open = () => {
    const { thread, shard } = world.random.pick(at.mqtt);
    const wire = new VirtualWire(world, thread);
    wire.toNode(socket => (socket.handler = shard.accept(socket)));
    return wire;
  };
  return { clock: world.clock, open };
}

/** The node's end of a wire. */
class NodeSocket extends FakeSocket {
  readonly #wire: VirtualWire;

  constructor(wire: VirtualWire, thread: Thread) {
    super(call => thread.post(call, wire));
    this.#wire = wire;
  }

  override write(bytes: Buffer): number {
    const copy = Buffer.from(bytes);
    if (!this.ended) this.#wire.toClient(() => this.#wire.onData(copy));
    return 0;
  }

  override end(): void {
    this.#wire.toClient(this.#wire.close);
    super.end();
  }

  override cut(): void {
    this.#wire.toClient(this.#wire.close);
    super.cut();
  }
}

/** A client's TCP connection. Each direction keeps its order, and segments that wait for the thread are read as one. */
class VirtualWire implements Wire {
  onData: Wire['onData'] = () => undefined;
  onClose: Wire['onClose'] = () => undefined;
  readonly #world: DeviceWorld;
  readonly #thread: Thread;
  readonly #socket: NodeSocket;
  readonly #unread: Uint8Array[] = [];
  #reachesNodeMs = 0;
  #reachesClientMs = 0;
  #isWritable = true;
  #isReadable = true;

  constructor(world: DeviceWorld, thread: Thread) {
    this.#world = world;
    this.#thread = thread;
    this.#socket = new NodeSocket(this, thread);
    thread.sockets.add(this.#socket);
    if (thread.isDead) this.#socket.destroy();
  }

  #arrivalAfter(previousMs: number): number {
    return Math.max(previousMs, this.#world.time.nowMs + DELAY_MS + this.#thread.delays.jitterMs());
  }

  toNode(read: (socket: NodeSocket) => void, bytes?: Uint8Array): void {
    if (!this.#isWritable) return;
    const happen = () => {
      if (bytes !== undefined) this.#unread.push(bytes);
      this.#thread.post(() => this.#socket.ended || read(this.#socket), this);
    };
    this.#reachesNodeMs = this.#arrivalAfter(this.#reachesNodeMs);
    this.#world.time.plan(this.#reachesNodeMs, { happen }, 0, undefined);
  }

  toClient(arrive: () => void): void {
    this.#reachesClientMs = this.#arrivalAfter(this.#reachesClientMs);
    this.#world.clock.at(this.#reachesClientMs, () => this.#isReadable && arrive());
  }

  readonly close = (): void => {
    this.#isReadable = this.#isWritable = false;
    this.onClose('end of stream');
  };

  write(bytes: Uint8Array): void {
    this.toNode(
      socket => this.#unread.length > 0 && socket.send(Buffer.concat(this.#unread.splice(0))),
      bytes,
    );
  }

  pause(): void {
    throw new Error('a simulated client always reads; the suite overload has slow readers');
  }

  resume(): void {}

  /** The node reads the end in a later turn than the bytes before it. */
  end(): void {
    this.toNode(socket => this.#thread.post(() => socket.finish(), this));
    this.#isWritable = false;
  }

  destroy(): void {
    const { clock } = this.#world;
    if (this.#isReadable) clock.at(clock.now(), this.close);
    this.#isReadable = false;
    this.end();
  }
}
