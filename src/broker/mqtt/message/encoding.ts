/** The last PUBLISH packet that was made of a message. All receivers share it that differ in the packet id at most. */
export class Encoding {
  /** Combines the packet's version, QoS, RETAIN and DUP. It is -1 if there is no packet. */
  key = -1;
  packetId = 0;
  alias = 0;
  expirySeconds = -1;
  subscriptionIds: readonly number[] | null = null;
  /** The page of `OutputMemory` that holds the bytes, or 0 if they are the received packet in the message's buffer. */
  page = 0;
  start = 0;
  end = 0;
  packetIdAt = 0;
  /** The length of the packet. If the bytes are fewer, they lack the forwarded properties and the payload. */
  packetBytes = 0;

  clear(): void {
    this.key = -1;
    this.subscriptionIds = null;
  }
}
