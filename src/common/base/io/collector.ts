import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

type Collector = (options?: { readonly type: 'minor' | 'major'; readonly flavor?: 'last-resort' }) => void;

let collector: Collector | undefined;

/** Returns V8's `gc`, which collects the garbage of the calling thread at once. */
export function loadCollector(): Collector {
  // The flag adds `gc` only to the contexts that are created from now on.
  if (collector === undefined) setFlagsFromString('--expose-gc');
  return (collector ??= runInNewContext('gc') as Collector);
}
