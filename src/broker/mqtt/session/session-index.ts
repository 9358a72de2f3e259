import { partitionPoint } from '../../../common/base/search.js';
import { type ClientKey, compareClients } from '../../../common/clients/scan.js';

const CHUNK_MAX = 256; // @tiny 2 4

/**
 * The connected sessions of a shard in the order of tenant and client id, so that a page of them can be read without
 * visiting the others. It is a list of sorted chunks, none of which is empty.
 */
export class SessionIndex<S extends { readonly identity: ClientKey }> {
  private readonly chunks: S[][] = [];

  /** Adds a session, in place of one with the same name. */
  add(session: S): void {
    const { chunks } = this;
    const { identity } = session;
    const index = this.chunkOf(identity);
    const chunk = chunks[index];
    if (chunk === undefined) return void chunks.push([session]);
    const at = positionIn(chunk, identity);
    const isReplaced = at < chunk.length && compareClients(chunk[at]!.identity, identity) === 0;
    chunk.splice(at, isReplaced ? 1 : 0, session);
    if (chunk.length > CHUNK_MAX)
      chunks.splice(index, 1, chunk.slice(0, CHUNK_MAX / 2), chunk.slice(CHUNK_MAX / 2));
  }

  remove(session: S): void {
    const index = this.chunkOf(session.identity);
    const chunk = this.chunks[index];
    const at = chunk?.indexOf(session) ?? -1;
    if (at < 0) return;
    if (chunk!.length === 1) this.chunks.splice(index, 1);
    else chunk!.splice(at, 1);
  }

  get(key: ClientKey): S | undefined {
    const [session] = this.from(key);
    return session !== undefined && compareClients(session.identity, key) === 0 ? session : undefined;
  }

  /** Yields the sessions that are not below `key`. The index must not change meanwhile. */
  *from(key: ClientKey): Iterable<S> {
    const { chunks } = this;
    const first = this.chunkOf(key);
    for (let index = first; index < chunks.length; index++) {
      const chunk = chunks[index]!;
      for (let at = index === first ? positionIn(chunk, key) : 0; at < chunk.length; at++) yield chunk[at]!;
    }
  }

  /** Returns the index of the last chunk that does not begin above `key`, or 0 if there is none. */
  private chunkOf(key: ClientKey): number {
    return Math.max(
      0,
      partitionPoint(this.chunks, chunk => compareClients(chunk[0]!.identity, key) <= 0) - 1,
    );
  }
}

function positionIn(chunk: readonly { readonly identity: ClientKey }[], key: ClientKey): number {
  return partitionPoint(chunk, ({ identity }) => compareClients(identity, key) < 0);
}
