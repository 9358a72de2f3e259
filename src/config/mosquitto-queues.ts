import { queueBytesFor } from './contradictions.js';
import { LIMITS } from './limits.js';
import type { Translation } from './mosquitto.js';
import { type Directive, integerOf, lastOf } from './mosquitto-conf.js';
import { resolveQueueSettings } from './queue-settings.js';

export const QUEUE_OPTIONS: readonly string[] = ['max_queued_messages', 'max_queued_bytes'];

/** mosquitto's default of `max_queued_messages`. It has no limit of bytes by default. */
const MESSAGES_DEFAULT = 1000;

/**
 * Translates the limits of mosquitto's queues, in which 0 means unlimited. Setting one of our limits would leave the other
 * at its default and end the growth of queues (queue-settings.ts), so either all keys of queues are written, or no limit.
 */
export function translateQueues(
  general: readonly Directive[],
  memoryBytes: number,
  { settings, notes }: Translation,
): void {
  const [messages = MESSAGES_DEFAULT, bytes = 0] = QUEUE_OPTIONS.map(name => {
    const line = lastOf(general, name);
    return line && Math.max(0, integerOf(line));
  });
  const packetBytesMax = Number(settings.get('limits.packetBytesMax') ?? LIMITS.packetBytesMax.initial);
  const defaults = resolveQueueSettings(
    {},
    { hasDisk: true, memoryBytes, entryBytesMax: queueBytesFor(packetBytesMax) },
  );
  if (bytes === 0 && messages === MESSAGES_DEFAULT) {
    notes.push(
      'after an hour of absence, a queue is also limited in bytes: see limits.queueBytesMax and limits.backlogAwaySecondsMax',
    );
    return;
  }
  notes.push('the queues of clean sessions share a bounded memory: see limits.connectedQueuesBytesMax');
  if (bytes === 0 && messages === 0) {
    settings.set('limits.backlogAwaySecondsMax', LIMITS.backlogAwaySecondsMax.max);
    notes.push('the unlimited queues of persistent sessions share half of the free disk space');
    return;
  }
  const queueMessagesMax = within(messages, LIMITS.queueMessagesMax);
  const queueBytesMax = within(bytes, LIMITS.queueBytesMax);
  const mayGrow = queueMessagesMax >= MESSAGES_DEFAULT && queueBytesMax >= LIMITS.queueBytesMax.initial;
  settings.set('limits.queueMessagesMax', queueMessagesMax);
  settings.set('limits.queueBytesMax', queueBytesMax);
  settings.set('limits.connectedQueuesBytesMax', defaults.connectedQueuesBytesMax);
  settings.set('limits.backlogAwaySecondsMax', mayGrow ? 3600 : 0);
  settings.set('limits.backlogWhileConnected', mayGrow);
  if (bytes > 0)
    notes.push('max_queued_bytes becomes limits.queueBytesMax, which also counts topics and properties');
  if (queueBytesMax < queueBytesFor(packetBytesMax))
    notes.push('a message that is larger than max_queued_bytes reaches no session that is offline');
}

function within(value: number, { min, max }: { readonly min: number; readonly max: number }): number {
  return value === 0 ? max : Math.max(min, Math.min(value, max));
}
