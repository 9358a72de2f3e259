/** Calls the ranges of the cluster's map from the main thread. */
import type { CallKind, CallSink } from '../../../storage/kv/client/client.js';
import { decodeMapResponse, type MapResponse } from '../../../storage/kv/map/map-codec.js';

/** The client that sends calls to the ranges of the map. */
export interface MapAccess {
  /** Starts a call. Returns false if too many calls are in flight. */
  call(request: CallKind, key: Uint8Array, body: Uint8Array, timeoutMs: number, sink: CallSink): boolean;
}

export type CallEnd =
  /** `output` is undefined if an earlier attempt applied the command and its result was lost. */
  | {
      readonly kind: 'answer';
      readonly answer: MapResponse | undefined;
      readonly output: Uint8Array | undefined;
    }
  | { readonly kind: 'not-done' | 'unknown'; readonly why: string };

/** Calls the range that has the key, and resolves to its response or to a readable reason for the failure. */
export function call(
  access: MapAccess,
  request: CallKind,
  key: Uint8Array,
  body: Uint8Array,
  timeoutMs: number,
): Promise<CallEnd> {
  return new Promise(resolve => {
    const isTaken = access.call(request, key, body, timeoutMs, {
      done: output => {
        // The output is copied, because the transport owns the buffer and listings keep views of it.
        const own = output === undefined ? undefined : new Uint8Array(output);
        resolve({ kind: 'answer', output: own, answer: own && decodeMapResponse(own) });
      },
      notDone: reason => resolve({ kind: 'not-done', why: NOT_DONE[reason] }),
      unknown: () => resolve({ kind: 'unknown', why: UNKNOWN }),
    });
    if (!isTaken) resolve({ kind: 'not-done', why: 'this node has too many calls under way' });
  });
}

const NOT_DONE = {
  refused: 'the range refused the request',
  deadline:
    'no store that has the key answered in time; "shoalmq cluster doctor" says why (a new cluster needs about ten seconds to create its map)',
} as const;

const UNKNOWN =
  'the request was sent, but no answer came: it may have been applied, or may still be; ask again when "kv ranges" shows a leader';
