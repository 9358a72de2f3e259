/** Lets a page show messages as they arrive. Its work depends on the time, and not on their rate. */
import { useRef, useState } from 'preact/hooks';

/** A source of messages that the operator can pause. */
export interface Live {
  readonly state: 'starting' | 'running' | 'stopped';
  restart(): void;
  stop(): void;
}

/** The time from one rendering of live data to the next. */
const RENDER_MS = 200;

/** Returns the function to call after each change of live data. One rendering then shows all changes so far. */
export function useLiveRendering(): () => void {
  const [, setRenderings] = useState(0);
  const isDue = useRef(false);
  return () => {
    if (isDue.current) return;
    isDue.current = true;
    setTimeout(() => {
      isDue.current = false;
      setRenderings(count => count + 1);
    }, RENDER_MS);
  };
}
