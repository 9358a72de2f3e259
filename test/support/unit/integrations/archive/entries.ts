import type { ArchivedMessage } from '../../../../../src/integrations/archive/archive.js';
import { recordOf } from '../../../../../src/integrations/archive/record.js';

/** Returns the entries of a slice with these messages: each record, followed by the length of its whole payload. */
export function entriesOf(messages: readonly ArchivedMessage[]): Buffer {
  return Buffer.concat(
    messages.flatMap(message => {
      const length = Buffer.alloc(4);
      length.writeUInt32LE(message.payloadBytes);
      return [recordOf(message), length];
    }),
  );
}
