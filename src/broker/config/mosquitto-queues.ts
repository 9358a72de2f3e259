import { LIMITS, queueBytesFor } from './limits.js';
import type { Translation } from './mosquitto.js';
import { type Directive, integerOf, lastOf } from './mosquitto-conf.js';

export const QUEUE_OPTIONS: readonly string[] = ['max_queued_messages', 'max_queued_bytes'];

/** mosquitto's default of `max_queued_messages`, which nobody has chosen. It has no limit of bytes by default. */
const MESSAGES_DEFAULT = 1000;

/** Translates the limits of mosquitto's queues, in which 0 means unlimited. */
export function translateQueues(general: readonly Directive[], { settings, notes }: Translation): void {
  const [messages = 0, bytes = 0] = QUEUE_OPTIONS.map(name => {
    const line = lastOf(general, name);
    return line && Math.max(0, integerOf(line));
  });
  notes.push(
    'the queues of clean sessions share a bounded memory (limits.connectedQueuesBytesMax), and those of persistent sessions half of the free disk space',
  );
  if (messages > 0 && messages !== MESSAGES_DEFAULT)
    settings.set('limits.queueMessagesMax', within(messages, LIMITS.queueMessagesMax));
  if (bytes === 0) return;
  const queueBytesMax = within(bytes, LIMITS.queueBytesMax);
  const packetBytesMax = Number(settings.get('limits.packetBytesMax') ?? LIMITS.packetBytesMax.initial);
  settings.set('limits.queueBytesMax', queueBytesMax);
  notes.push('max_queued_bytes becomes limits.queueBytesMax, which also counts topics and properties');
  if (queueBytesMax < queueBytesFor(packetBytesMax))
    notes.push('a message that is larger than max_queued_bytes is never queued');
}

function within(value: number, { min, max }: { readonly min: number; readonly max: number }): number {
  return Math.max(min, Math.min(value, max));
}
