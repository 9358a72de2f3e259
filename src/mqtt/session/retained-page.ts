import { ByteReader } from '../../base/bytes.js';
import { duplicate } from '../../base/word-copy.js';
import { MessageHead } from '../../contract/message.js';
import { readPageCount, readPageEnd } from '../../contract/retain.js';
import { Publication } from '../publish/publication.js';
import { intern } from './interned-bytes.js';

/** Sessions share the bytes of a message, or of adjacent smaller messages, from this length on. */
const INTERNED_BYTES_MIN = 2048;
/** These objects are used within one synchronous call only. */
const HEAD = new MessageHead();
const COPY = new ByteReader();

/** Copies one filter's messages out of the reply to a RETAIN_LOOKUP, and returns them with the filter's cursor. */
export function readFilterPage(reply: ByteReader): { messages: Publication[]; cursor: Buffer | undefined } {
  const messages: Publication[] = [];
  reply.u8(); // Skips the filter's own status.
  let left = readPageCount(reply);
  let copiedEnd = reply.position;
  for (; left > 0; left--) {
    const start = reply.position;
    HEAD.read(reply);
    if (reply.position - start < INTERNED_BYTES_MIN) continue;
    copyMessages(reply, copiedEnd, start, messages);
    copyMessages(reply, start, (copiedEnd = reply.position), messages);
  }
  copyMessages(reply, copiedEnd, reply.position, messages);
  return { messages, cursor: readPageEnd(reply) };
}

/** Adds the messages in the range [start, end) of the reply to `messages`. They share one buffer. */
function copyMessages(reply: ByteReader, start: number, end: number, messages: Publication[]): void {
  if (start === end) return;
  const source = reply.bytes.subarray(start, end);
  const bytes = source.length < INTERNED_BYTES_MIN ? duplicate(source) : intern(source);
  for (COPY.over(bytes); COPY.remaining > 0; ) {
    HEAD.read(COPY);
    messages.push(Publication.within(bytes, HEAD));
  }
}
