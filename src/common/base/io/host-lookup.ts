/**
 * Resolves host names for connections that clients cause, such as those to an authentication server.
 *
 * The system's resolver runs in libuv's thread pool, and a lookup cannot be cancelled. While DNS does not answer, each login
 * would add one to an unbounded queue, which also delays the end of the thread. Connections to one host share a lookup instead.
 */
import { type LookupAddress, lookup } from 'node:dns';
import type { LookupFunction } from 'node:net';

type Waiter = (error: NodeJS.ErrnoException | null, addresses: LookupAddress[]) => void;

const waiting = new Map<string, Waiter[]>();

/** The `lookup` option of a connection that accepts any address family. */
export const sharedLookup: LookupFunction = (host, { all, hints }, done) => {
  const waiter: Waiter = (error, addresses) =>
    error !== null || all ? done(error, addresses) : done(null, addresses[0]!.address, addresses[0]!.family);
  const others = waiting.get(host);
  if (others !== undefined) return void others.push(waiter);
  const waiters = [waiter];
  waiting.set(host, waiters);
  lookup(host, { all: true, hints }, (error, addresses) => {
    waiting.delete(host);
    for (const each of waiters) each(error, addresses);
  });
};

/** Returns whether this thread is waiting for the address of `host`. */
export function isResolving(host: string): boolean {
  return waiting.has(host);
}
