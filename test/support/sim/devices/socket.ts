import { type AnyPacket, FakeSocket, type Version } from '../../unit/broker/mqtt/fake-socket.js';
import type { WholeNode } from './node.js';
import type { Thread } from './thread.js';

const DELAY_MS = 1;

/** A client's connection to a node. As with a real socket, the node sees its end only while it reads. */
export class ClientSocket extends FakeSocket {
  readonly at: WholeNode;
  /** The packets that have reached the client, followed by `{ cmd: 'closed' }` if the node has closed the socket. */
  readonly received: AnyPacket[] = [];
  onReceived: (packet: AnyPacket) => void = () => undefined;
  readonly #thread: Thread;
  #hasFin = false;

  constructor(at: WholeNode, version: Version = 5, number = 0) {
    const { thread, shard } = at.mqtt[number]!;
    super(call => thread.post(call));
    this.at = at;
    this.version = version;
    this.#thread = thread;
    thread.after(DELAY_MS, () => {
      this.handler = shard.accept(this);
    });
  }

  /** Sends a packet to the node. */
  up(packet: AnyPacket): void {
    this.#thread.after(DELAY_MS, () => this.sendPacket(packet));
  }

  /** Closes the client's end. The node reads that in a later turn than the bytes before it. */
  hangUp(): void {
    this.#thread.after(DELAY_MS, () => {
      this.#hasFin = true;
      this.#readFin();
    });
  }

  #readFin(): void {
    if (this.#hasFin) this.#thread.after(DELAY_MS, () => this.paused || this.cut());
  }

  override resume(): void {
    super.resume();
    this.#readFin();
  }

  override write(bytes: Buffer): number {
    super.write(bytes);
    for (const packet of this.packets.splice(0)) this.#down(packet);
    return 0;
  }

  override end(): void {
    if (!this.ended) this.#down({ cmd: 'closed' });
    super.end();
  }

  #down(packet: AnyPacket): void {
    this.at.world.time.after(DELAY_MS, () => {
      this.received.push(packet);
      this.onReceived(packet);
    });
  }
}
