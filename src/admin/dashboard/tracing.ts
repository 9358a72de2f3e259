import { useEffect, useRef, useState } from 'preact/hooks';
import { WILL_DETAIL } from '../../common/contract/trace.js';
import type { InputOf, ResultOf } from '../api/calls.js';
import { type Live, useLiveRendering } from './live.js';
import { whenVisible } from './loading.js';
import { call, messageOf, stream } from './requests.js';
import { payloadOf } from './values/bytes.js';

export type TraceEvent = ResultOf<'GET /api/v1/trace'>;

export function isWill({ detail }: TraceEvent): boolean {
  return detail === WILL_DETAIL;
}

/** Returns the function that reads all of an event's payload, unless its node has not kept that. */
export function wholeReaderOf(event: TraceEvent): (() => Promise<Uint8Array>) | undefined {
  const { payloadId: id, payloadBytes = 0, node, tenant, topic = '' } = event;
  if (id === undefined) return undefined;
  return async () => {
    const whole = new Uint8Array(payloadBytes);
    for (let offset = 0; offset < whole.length;) {
      const { bytes } = payloadOf(
        await call('GET /api/v1/trace/payload', { id, node, tenant, topic, offset }),
      );
      whole.set(bytes, offset);
      offset += bytes.length;
    }
    return whole;
  };
}

export interface Tracing extends Live {
  /** The reason for the stop, unless the operator or the trace's duration caused it. */
  readonly problem?: string;
  /** The number of times that the trace has begun anew. */
  readonly round: number;
}

/** Setting the same object again renders nothing. */
const RUNNING = { state: 'running' } as const;

/**
 * A browser opens six connections to one port, for all its tabs together, and each trace holds one. Older traces therefore
 * stop for newer ones, before no connection is left to load a page. A tenant's key may not open more than four either.
 */
const TABS_MAX = 3;
const DISPLACED = `This tab has stopped following, because ${TABS_MAX} newer tabs do, and a browser has only a few connections.`;

/** Tells the other tabs of a trace until `signal` is aborted, and calls `onDisplaced` when too many have begun after it. */
function shareConnections(signal: AbortSignal, onDisplaced: () => void): void {
  const channel = new BroadcastChannel('shoalmq.traces');
  const id = Math.random();
  const newer = new Set<number>();
  channel.onmessage = ({ data }: MessageEvent<{ id: number; isOpen: boolean }>) => {
    if (data.isOpen) newer.add(data.id);
    else newer.delete(data.id);
    if (newer.size >= TABS_MAX) onDisplaced();
  };
  const tell = (isOpen: boolean) => channel.postMessage({ id, isOpen });
  tell(true);
  addEventListener('pagehide', () => tell(false), { signal });
  signal.addEventListener('abort', () => {
    tell(false);
    channel.close();
  });
}

/**
 * Runs a trace unless `input` is undefined, and passes its events to `onEvent`. The page is rendered soon afterwards. With
 * `renews`, a new trace follows each that has run for its time, as soon as the page is visible.
 */
export function useTrace(
  input: InputOf<'GET /api/v1/trace'> | undefined,
  onEvent: (event: TraceEvent) => void,
  renews = false,
): Tracing {
  const [status, setStatus] = useState<Pick<Tracing, 'state' | 'problem'>>({
    state: input ? 'starting' : 'stopped',
  });
  const [round, setRound] = useState(0);
  const stop = useRef<(problem?: string) => void>(() => undefined);
  const renderSoon = useLiveRendering();
  const restart = () => setRound(count => count + 1);
  useEffect(() => {
    if (input === undefined) return setStatus({ state: 'stopped' });
    const [replaced, ended] = [new AbortController(), new AbortController()];
    const end = (problem?: string) => {
      if (!ended.signal.aborted) setStatus({ state: 'stopped', ...(problem && { problem }) });
      ended.abort();
    };
    const follow = async () => {
      for await (const events of stream('GET /api/v1/trace', input, ended.signal)) {
        if (ended.signal.aborted) return;
        setStatus(RUNNING);
        for (const event of events) onEvent(event);
        renderSoon();
      }
      if (renews && !ended.signal.aborted) whenVisible(restart, replaced.signal);
    };
    stop.current = end;
    setStatus({ state: 'starting' });
    shareConnections(ended.signal, () => end(DISPLACED));
    follow().then(
      () => end(),
      error => end(messageOf(error)),
    );
    return () => {
      replaced.abort();
      ended.abort();
    };
  }, [JSON.stringify(input), round]);
  return { ...status, round, restart, stop: () => stop.current() };
}
