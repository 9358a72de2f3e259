import { NO_BYTES } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import type { Publication } from '../message/publication.js';
import { isOfNode } from './retained-lookups.js';
import { lookupsOf } from './tenant-state.js';

/** One lookup names at most this many topics, and ends once they exceed this many characters. */
const TOPICS_MAX = 128; // @tiny 1 4
const LENGTH_MAX = 64 * 1024;

/**
 * Reads the present values of the first of some topics, and gives `done` the message of each, or undefined if it has none.
 * Other readers may share these objects.
 *
 * A flush before the lookup makes sure that the store has every message that has reached the session. One after it makes
 * sure that the session has been offered every message that the lookup has found. A failure is repeated until the session ends.
 */
export function readTopics(
  session: QueueOwner,
  topics: Iterable<string>,
  bytesMax: number,
  done: (values: ReadonlyMap<string, Publication | undefined>) => void,
): void {
  const filters: string[] = [];
  let length = 0;
  for (const topic of topics) {
    if (isOfNode(topic) !== isOfNode(filters[0] ?? topic)) break;
    if (filters.push(topic) === TOPICS_MAX || (length += topic.length) > LENGTH_MAX) break;
  }
  const repeat = () => session.turns.atNextTick(() => flush(lookUp));
  const flush = (proceed: () => void): void => {
    if (session.ended) return;
    session.flusher.cluster(outcome => session.ended || (outcome === 'complete' ? proceed() : repeat()));
  };
  const lookUp = () =>
    lookupsOf(session).request(
      { filters, messagesMax: TOPICS_MAX, bytesMax, cursor: NO_BYTES },
      {
        tenant: session.tenant,
        onLost: repeat,
        onPage(status, pages, isPartial) {
          if (status !== STATUS.OK || isPartial) return repeat();
          // The last page may have ended before its message.
          const read = pages.filter(({ messages, cursor }) => messages.length > 0 || cursor === undefined);
          flush(() => done(new Map(read.map(({ messages }, at) => [filters[at]!, messages[0]]))));
        },
      },
    );
  flush(lookUp);
}
