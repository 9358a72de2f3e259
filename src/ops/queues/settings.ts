/** Tells the settings of a queue from its defaults. The dashboard loads this file too. */
import type { QueueRow } from './report.js';

export function defaultDeadLetterTopic(name: string): string {
  return `$dead-letters/queue/${name}`;
}

/** Returns the settings that declare a queue as it is. It omits the defaults that would mean more, or be refused, if they were set. */
export function declarationOf(row: QueueRow) {
  const { name, filter, whenFull, ageSecondsMax, ackTimeoutSeconds, inflightMax, deadLetterTopic } = row;
  return {
    filter,
    messagesMax: row.mayGrow ? undefined : row.messagesMax,
    bytesMax: row.mayGrow ? undefined : row.bytesMax,
    whenFull,
    ageSecondsMax,
    attemptsMax: row.hasDefaultAttempts ? undefined : row.attemptsMax,
    ackTimeoutSeconds,
    inflightMax,
    deadLetterTopic: deadLetterTopic === defaultDeadLetterTopic(name) ? undefined : deadLetterTopic,
  };
}
