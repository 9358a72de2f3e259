import type { Message } from '../connector/packets.js';

/** No broker limits messages to less than this, so smaller sizes do not differ. */
const BYTES_MIN = 1024;

/** Returns whether a message can be held. One at QoS 0 cannot be repeated, and the bridge's state is soon outdated. */
export function canWait({ qos, leavesAtQos0, origin }: Message): boolean {
  return qos > 0 && leavesAtQos0 !== true && origin !== 'state';
}

/** Messages that cannot wait also differ by size, so that a topic's small ones neither clear its large ones nor share their fate. */
export function topicKeyOf(message: Message): string {
  const { topic, retain, payload, properties } = message;
  const sizeClass = Math.clz32(Math.max(payload.length + properties.length, BYTES_MIN));
  return `${canWait(message) ? '' : 2 * sizeClass + retain} ${topic.toString('latin1')}`;
}

/** The messages of a flow that wait for the next trial of their topics (suspects.ts), while other topics pass. */
export class HeldTopics {
  /** Each topic begins with the messages that the target has refused, which are older than those that were never sent. */
  private readonly topics = new Map<string, { readonly messages: Message[]; refused: number }>();

  get oldest(): Message | undefined {
    return this.topics.values().next().value?.messages[0];
  }

  has(message: Message): boolean {
    return this.topics.size > 0 && this.topics.has(topicKeyOf(message));
  }

  /** Returns whether the source has sent a message again that is still held. */
  repeats(message: Message): boolean {
    if (message.dup === 0 || message.packetId === 0 || !this.has(message)) return false;
    return this.topics.get(topicKeyOf(message))!.messages.some(one => one.packetId === message.packetId);
  }

  add(message: Message, wasSent: boolean): void {
    const topic = this.topics.getOrInsert(topicKeyOf(message), { messages: [], refused: 0 });
    if (wasSent) topic.messages.splice(topic.refused++, 0, message);
    else topic.messages.push(message);
  }

  /** Takes the messages of the topics whose first message `isDue`. */
  release(isDue: (first: Message) => boolean): Message[] {
    const due = [...this.topics].filter(([, { messages }]) => isDue(messages[0]!));
    for (const [key] of due) this.topics.delete(key);
    return due.flatMap(([, { messages }]) => messages);
  }
}
