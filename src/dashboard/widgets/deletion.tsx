import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { NEVER, useLoadWith } from '../loading.js';
import { Dialog } from './forms.js';
import { Await } from './layout.js';

interface DeletionProps<Loss> {
  readonly action: string;
  readonly title: ComponentChildren;
  readonly tenant?: string | undefined;
  /** Names what is deleted. A count is shown only for the target for which it was made. */
  readonly target: string;
  readonly count: (signal: AbortSignal) => Promise<Loss>;
  readonly version?: string | undefined;
  /** The loss is undefined if the count has failed. */
  readonly onSubmit: (
    loss: Loss | undefined,
    ifMatch: string | undefined,
    onProgress: (text: string) => void,
  ) => Promise<string>;
  readonly children: (loss: Loss) => ComponentChildren;
}

/** Renders a dialog that counts each time it opens. Its button waits for the count, or for the reason why there is none. */
export function Deletion<Loss extends object>({
  target,
  count,
  children,
  ...dialog
}: DeletionProps<Loss>): VNode {
  const [{ isOpen, round }, setState] = useState({ isOpen: false, round: 0 });
  const [progress, setProgress] = useState('');
  const loaded = useLoadWith(
    isOpen ? JSON.stringify([round, dialog.tenant, target]) : undefined,
    NEVER,
    count,
  );
  return (
    <Dialog
      {...dialog}
      onSubmit={(_, ifMatch) =>
        dialog.onSubmit(loaded.data, ifMatch, setProgress).finally(() => setProgress(''))
      }
      onToggle={opens => setState({ isOpen: opens, round: round + 1 })}
      isWaiting={loaded.data === undefined && loaded.error === undefined}
      isDangerous
    >
      <Await loaded={loaded}>{children}</Await>
      {progress && <p role="status">{progress}</p>}
    </Dialog>
  );
}
