import { NO_BYTES } from '../../../common/base/bytes.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import {
  hasStatuses,
  isAtPartialMark,
  readStatusHead,
  type StatusHead,
  writeStatusLookup,
} from '../../../common/contract/retain.js';
import { Publication } from '../message/publication.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { Turns } from '../thread/turns.js';

/** No check begins while this many lookups are unanswered. */
const LOOKUPS_MAX = 256; // @tiny 1 4
export const LOOKUP_TOPICS_MAX = 256; // @tiny 1 2
const LOOKUP_LENGTH_MAX = 64 * 1024; // @tiny 8 32
const REPLY_BYTES_MAX = 256 * 1024; // @tiny 128 2048

/** The retained message of a status topic (contract/fence.ts). */
export interface DeviceStatus extends StatusHead {
  readonly publication: Publication;
}

interface OfTopic {
  readonly topic: { readonly tenant: string; readonly name: string };
}

export interface LookupResult<Item> {
  readonly item: Item;
  /** Null if the topic has no status, and undefined if the lookup has failed. */
  readonly status: DeviceStatus | null | undefined;
  /** True if the store's wait for earlier writes has timed out. */
  readonly isPartial: boolean;
}

type OnResults<Item> = (results: readonly LookupResult<Item>[]) => void;

/** Reads statuses from the retained store. */
export class StatusLookups {
  private readonly router: Router;
  private readonly turns: Turns;
  private unanswered = 0;

  constructor(router: Router, turns: Turns) {
    this.router = router;
    this.turns = turns;
  }

  get isFull(): boolean {
    return this.unanswered >= LOOKUPS_MAX;
  }

  /** Looks up the topics of any number of items. `done` is called for each reply, and gets each item once. */
  run<Item extends OfTopic>(items: readonly Item[], done: OnResults<Item>): void {
    const byTenant = new Map<string, Item[]>();
    for (const item of items) addTo(byTenant, item.topic.tenant, item);
    for (const ofTenant of byTenant.values()) {
      const batch: Item[] = [];
      let length = 0;
      for (const item of ofTenant) {
        length += item.topic.name.length;
        if (batch.push(item) < LOOKUP_TOPICS_MAX && length < LOOKUP_LENGTH_MAX) continue;
        this.runBatch(batch.splice(0), done);
        length = 0;
      }
      if (batch.length > 0) this.runBatch(batch, done);
    }
  }

  /** A reply may cover only the first topics, and the others are then asked for again. */
  private runBatch<Item extends OfTopic>(batch: readonly Item[], done: OnResults<Item>): void {
    const { router, turns } = this;
    const { tenant } = batch[0]!.topic;
    const topics = batch.map(({ topic }) => topic.name);
    const end = (statuses: readonly (DeviceStatus | null)[], isPartial = false) => {
      const count = statuses.length || batch.length;
      this.unanswered--;
      done(batch.slice(0, count).map((item, at) => ({ item, status: statuses[at], isPartial })));
      if (count < batch.length) this.runBatch(batch.slice(count), done);
    };
    const call = callback(
      (status, reply) => {
        if (status !== STATUS.OK) return end([]);
        if (!hasStatuses(reply)) return end(topics.map(() => null));
        const statuses: (DeviceStatus | null)[] = [];
        while (reply.remaining > 0 && !isAtPartialMark(reply)) {
          const head = readStatusHead(reply);
          statuses.push(head && { ...head, publication: Publication.read(reply) });
        }
        end(statuses, isAtPartialMark(reply));
      },
      () => end([]),
    );
    const limits = { messagesMax: topics.length, bytesMax: REPLY_BYTES_MAX };
    const request = { tenant, nowMs: turns.clusterMs(), cursor: NO_BYTES, ...limits };
    this.unanswered++;
    writeStatusLookup(router.caller.begin(OP.RETAIN_LOOKUP, call), request, topics);
    router.caller.send(router.retainStoreOf(tenant));
  }
}

export function addTo<K, V>(lists: Map<K, V[]>, key: K, value: V): void {
  const list = lists.get(key);
  if (list === undefined) lists.set(key, [value]);
  else list.push(value);
}
