import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { visible } from '../values/format.js';

const SHOWN_MS = 6_000;

let show: (text: string) => void = () => undefined;

/** Confirms an action with a sentence that appears for a few seconds, and that screen readers speak. */
export function announce(text: string): void {
  show(text);
}

export function Toast(): VNode {
  const [latest, setLatest] = useState<{ text: string } | undefined>(undefined);
  show = text => setLatest({ text });
  useEffect(() => {
    const timer = setTimeout(() => setLatest(undefined), SHOWN_MS);
    return () => clearTimeout(timer);
  }, [latest]);
  return (
    <div class="toast" role="status">
      {latest && <p>{visible(latest.text)}</p>}
    </div>
  );
}
