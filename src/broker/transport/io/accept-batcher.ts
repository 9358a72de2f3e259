import { performance } from 'node:perf_hooks';
import type { WatchedHandle } from '../../../common/base/io/descriptors.js';

/** Node's handle of a listening TCP or Unix socket. */
export interface ListeningHandle extends WatchedHandle {
  onconnection(status: number, client: never): void;
  open(fd: number): number;
  listen(backlog: number): number;
  close(): void;
}

/** The value of `constants.SERVER` in Node's bindings of both kinds of socket. */
const SERVER = 1;
/** Batching starts after this many connections in a row for which the thread did not wait, and stops after as many for which it did. */
const STREAK = 3;

/**
 * Lets a busy thread accept several connections in a turn. libuv accepts one for each handle in a turn, so a thread whose
 * turns take 10 ms would let only 100 clients in a second, and each client of a reconnect storm would pay for a whole turn.
 * The batcher opens further handles on duplicates of the socket's descriptor, and passes their connections to the first.
 *
 * A watched handle that finds no connection costs a system call, so the further ones are watched only while the thread is busy.
 */
export class AcceptBatcher {
  private readonly handles: ListeningHandle[];
  private isBatching = false;
  private idleMs = 0;
  private streak = 0;

  /** Takes ownership of `fds`. */
  constructor(first: ListeningHandle, fds: readonly number[], backlog: number) {
    const Handle = first.constructor as new (kind: number) => ListeningHandle;
    this.handles = fds.map(fd => {
      const handle = new Handle(SERVER);
      handle.onconnection = (status, client) => first.onconnection(status, client);
      if (handle.open(fd) === 0 && handle.listen(backlog) === 0) handle.readStart();
      handle.readStop();
      return handle;
    });
  }

  /** Must be called for each accepted connection. */
  accepted(): void {
    const { idleTime } = performance.nodeTiming;
    const isBusy = idleTime === this.idleMs;
    this.idleMs = idleTime;
    if (isBusy === this.isBatching) this.streak = 0;
    else if (++this.streak === STREAK) this.setBatching(isBusy);
  }

  setBatching(isBatching: boolean): void {
    this.streak = 0;
    this.isBatching = isBatching;
    for (const handle of this.handles)
      if (isBatching) handle.readStart();
      else handle.readStop();
  }

  close(): void {
    for (const handle of this.handles.splice(0)) handle.close();
  }
}
