import { assert } from '../../../common/base/assert.js';
import {
  decodeMapResponse,
  encodeList,
  LIST_BYTES_MAX,
  LIST_ENTRIES_MAX,
  type MapEntry,
  type MapResponse,
  mapKey,
  prefixError,
} from './map-codec.js';

export interface MapListingOptions {
  /** Lists only keys with this prefix, which must pass {@link prefixError}. By default all keys are listed. */
  readonly prefix?: string;
  /** Lists only keys after this one. */
  readonly after?: string;
  /** The maximum total number of entries. By default there is no limit. */
  readonly entriesMax?: number;
  /** The number of entries per request, up to `LIST_ENTRIES_MAX`. */
  readonly pageEntries?: number;
  readonly withValues?: boolean;
}

export type ListStep =
  | {
      readonly kind: 'page';
      readonly entries: readonly MapEntry[];
      readonly done: boolean;
      /** The last key that has been listed so far. */
      readonly last: string | undefined;
    }
  /** The listing has failed and cannot continue. */
  | { readonly kind: 'failed'; readonly response: MapResponse };

/**
 * Lists entries across any number of ranges. The caller sends `request()` to the range that holds `key`, passes the
 * answer to `take`, and repeats until the listing is done. Each page is consistent, but the whole listing is not. Each
 * page resumes at the key where the last one ended, so an entry that exists throughout appears exactly once, even
 * across splits and merges.
 */
export class MapListing {
  /** The key that selects the range for the next request. */
  key: Uint8Array;
  isDone = false;
  /** True if `entriesMax` ended the listing, so that more entries may follow `last`. */
  more = false;
  private readonly prefix: string;
  private readonly pageEntries: number;
  private readonly withValues: boolean;
  private left: number;
  private last: string | undefined;

  constructor(options: MapListingOptions = {}) {
    const { prefix = '', after, entriesMax = Number.POSITIVE_INFINITY, withValues = false } = options;
    assert(prefixError(prefix) === undefined, 'the prefix of a listing is valid');
    this.prefix = prefix;
    this.pageEntries = Math.min(Math.max(options.pageEntries ?? LIST_ENTRIES_MAX, 1), LIST_ENTRIES_MAX);
    this.withValues = withValues;
    this.left = entriesMax;
    const start = mapKey(prefix);
    const behind = after === undefined ? start : Buffer.concat([mapKey(after), Uint8Array.of(0)]);
    this.key = Buffer.compare(start, behind) > 0 ? start : behind;
    // If `after` lies beyond all keys with the prefix, there is nothing to request.
    this.isDone = entriesMax <= 0 || !isWithin(this.key, start);
  }

  request(): Uint8Array {
    const { prefix, key, withValues } = this;
    const entriesMax = Math.min(this.left, this.pageEntries);
    return encodeList({ prefix, from: key, entriesMax, bytesMax: LIST_BYTES_MAX, withValues });
  }

  /** Continues at a later key, or ends the listing if there is none. */
  skipTo(key: Uint8Array | undefined): void {
    this.key = key ?? this.key;
    this.isDone = key === undefined;
  }

  take(output: Uint8Array): ListStep {
    const response = decodeMapResponse(output);
    if (response.kind !== 'listed') return { kind: 'failed', response };
    const { entries, next } = response;
    const isOver = next.length === 0;
    // A response that makes no progress is an error, because the listing would never end.
    if (entries.length > this.left || (!isOver && Buffer.compare(next, this.key) <= 0))
      return { kind: 'failed', response: { kind: 'garbled' } };
    this.left -= entries.length;
    this.last = entries.at(-1)?.key ?? this.last;
    this.more = !isOver && this.left === 0;
    this.isDone = isOver || this.left === 0;
    this.key = next;
    return { kind: 'page', entries, done: this.isDone, last: this.last };
  }
}

function isWithin(key: Uint8Array, start: Uint8Array): boolean {
  return Buffer.compare(start, key.subarray(0, start.length)) === 0;
}
