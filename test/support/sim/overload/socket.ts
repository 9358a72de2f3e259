import type { Socket, SocketHandler } from '../../model/mixed/client.js';
import { FakeSocket } from '../../unit/broker/mqtt/fake-socket.js';
import type { SeededRandom } from '../random.js';

/** Both ends of a connection of the mixed load. Nothing crosses it until the simulation calls `up` or `down`. */
export class LoadSocket extends FakeSocket {
  readonly #client: SocketHandler;
  #upward = Buffer.alloc(0);
  #isReading = true;
  #isCut = false;

  /** The client's end. */
  readonly socket: Socket = {
    write: bytes => {
      this.#upward = Buffer.concat([this.#upward, bytes]);
    },
    setReading: isReading => {
      this.#isReading = isReading;
      this.stalled ||= !isReading;
    },
    cut: () => {
      this.#isCut = true;
    },
  };

  constructor(client: SocketHandler, later: (call: () => void) => void) {
    super(later);
    this.#client = client;
    this.version = client.version;
  }

  /** True while `up` has something to do. */
  get hasInput(): boolean {
    if (this.closed) return false;
    if (this.#isCut) return true;
    return (this.#upward.length > 0 && !this.paused) || (this.stalled && this.#isReading);
  }

  /** Gives the node one event of the socket. A read may end anywhere in a packet. */
  up(random: SeededRandom): void {
    if (!this.hasInput) return;
    if (this.#isCut) return this.cut();
    if (this.stalled && this.#isReading) return this.drain();
    const length = random.chance(0.2) ? 1 + random.below(this.#upward.length) : this.#upward.length;
    const read = this.#upward.subarray(0, length);
    this.#upward = this.#upward.subarray(length);
    this.send(read);
  }

  /** Gives the client what the node has written, and returns whether there was anything. */
  down(): boolean {
    this.writes.length = 0;
    if (this.#isCut || this.stalled) return false;
    const packets = this.packets.splice(0);
    for (const packet of packets) this.#client.onPacket(packet);
    if (this.ended) this.#client.onClose();
    return packets.length > 0;
  }
}
