import { NO_BYTES } from '../../base/bytes.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  hasStatuses,
  isAtPartialMark,
  readStatusHead,
  type StatusHead,
  writeStatusLookup,
} from '../../contract/retain.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import { Publication } from '../message/publication.js';
import { callback } from '../peers/caller.js';

const LOOKUP_TOPICS_MAX = 256; // @tiny 1 2
const LOOKUP_LENGTH_MAX = 64 * 1024; // @tiny 8 32
const REPLY_BYTES_MAX = 256 * 1024; // @tiny 128 2048

/** The retained message of a status topic (contract/fence.ts). */
export interface RetainedStatus extends StatusHead {
  readonly publication: Publication;
}

/** Returns true if a lookup of this many topics, with this total length, takes no further one. */
export function isLookupFull(count: number, length: number): boolean {
  return count >= LOOKUP_TOPICS_MAX || length >= LOOKUP_LENGTH_MAX;
}

/**
 * Looks up topics of one tenant. `done` gets the statuses of the first topics, with null for a topic that has none. The
 * list is empty if the lookup has failed.
 */
export function lookUpStatuses(
  { router, turns, tenant }: Pick<QueueOwner, 'router' | 'turns' | 'tenant'>,
  topics: readonly string[],
  done: (statuses: readonly (RetainedStatus | null)[], isPartial?: boolean) => void,
): void {
  const call = callback(
    (status, reply) => {
      if (status !== STATUS.OK) return done([]);
      if (!hasStatuses(reply)) return done(topics.map(() => null));
      const statuses: (RetainedStatus | null)[] = [];
      while (reply.remaining > 0 && !isAtPartialMark(reply)) {
        const head = readStatusHead(reply);
        statuses.push(head && { ...head, publication: Publication.read(reply) });
      }
      done(statuses, isAtPartialMark(reply));
    },
    () => done([]),
  );
  const limits = { messagesMax: topics.length, bytesMax: REPLY_BYTES_MAX };
  const request = { tenant: tenant.name, nowMs: turns.wallMs(), cursor: NO_BYTES, ...limits };
  writeStatusLookup(router.caller.begin(OP.RETAIN_LOOKUP, call), request, topics);
  router.caller.send(router.retainStoreOf(tenant.name));
}
