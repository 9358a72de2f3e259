import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { InputOf, ResultOf, RouteName } from '../../api/calls.js';
import { hasOutgrown } from '../../control/consent.js';
import type { Consequence, Forecast } from '../../control/consequences.js';
import { NEVER, useLoadWith } from '../loading.js';
import { ConsentError, call, read } from '../requests.js';
import { Consequences, Dialog, idsOf } from './forms.js';
import { Await, Notice } from './layout.js';

const GROWN = 'nothing was changed, because the loss above has grown meanwhile; read it again';

interface DeletionProps<Loss> {
  readonly action: string;
  readonly title: ComponentChildren;
  readonly tenant?: string | undefined;
  /** Names what is deleted. A count is shown only for the target for which it was made. */
  readonly target: string;
  readonly count: (signal: AbortSignal) => Promise<Loss>;
  /** Returns the numbers that can grow while the dialog is open. They are counted again before the deletion. */
  readonly countsOf?: (loss: Loss) => number[];
  readonly version?: string | undefined;
  readonly isPrimary?: boolean;
  readonly onSubmit: (
    loss: Loss,
    ifMatch: string | undefined,
    onProgress: (text: string) => void,
  ) => Promise<string>;
  readonly children: (loss: Loss) => ComponentChildren;
}

/** Renders a dialog that counts each time it opens. Its button works only once the count is shown. */
export function Deletion<Loss extends object>({
  target,
  count,
  countsOf,
  children,
  ...dialog
}: DeletionProps<Loss>): VNode {
  const [{ isOpen, round }, setState] = useState({ isOpen: false, round: 0 });
  const [progress, setProgress] = useState('');
  const first = useLoadWith(
    isOpen ? JSON.stringify([round, dialog.tenant, target]) : undefined,
    NEVER,
    count,
  );
  const [grown, setGrown] = useState<{ readonly from: Loss; readonly to: Loss }>();
  const loaded = grown && grown.from === first.data ? { ...first, data: grown.to } : first;
  const submit = async (_: unknown, ifMatch: string | undefined) => {
    const shown = loaded.data!;
    const present = countsOf && (await count(new AbortController().signal));
    if (present && hasOutgrown(countsOf(shown), countsOf(present))) {
      setGrown({ from: first.data!, to: present });
      throw new Error(GROWN);
    }
    return dialog.onSubmit(shown, ifMatch, setProgress).finally(() => setProgress(''));
  };
  return (
    <Dialog
      {...dialog}
      onSubmit={submit}
      onToggle={opens => setState({ isOpen: opens, round: round + 1 })}
      isWaiting={loaded.data === undefined}
      isDangerous
    >
      <Await loaded={loaded}>{children}</Await>
      {progress && <p role="status">{progress}</p>}
    </Dialog>
  );
}

/** The node may count for this long. */
const FORECAST_WAIT_MS = 30_000;

interface ChangeProps<Name extends RouteName>
  extends Omit<DeletionProps<Forecast>, 'target' | 'count' | 'countsOf' | 'onSubmit' | 'children'> {
  readonly route: Name;
  readonly input: InputOf<Name>;
  /** Returns the confirmation, which the node's warnings follow. */
  readonly onDone: (result: ResultOf<Name>, onProgress: (text: string) => void) => string | Promise<string>;
  readonly children?: ComponentChildren;
}

/** Renders a dialog for a change of stored settings that has no fields. It shows the node's consequences, and accepts only those. */
export function SettingChange<Name extends RouteName>({
  route,
  input,
  onDone,
  children,
  ...dialog
}: ChangeProps<Name>): VNode {
  const [newer] = useState(() => new WeakMap<Forecast, readonly Consequence[]>());
  const [, setRefusals] = useState(0);
  const shown = (forecast: Forecast) => newer.get(forecast) ?? forecast.consequences ?? [];
  const submit: DeletionProps<Forecast>['onSubmit'] = async (forecast, ifMatch, onProgress) => {
    const result = await call(route, Object.assign({ ifMatch, accept: idsOf(shown(forecast)) }, input)).catch(
      error => {
        if (!(error instanceof ConsentError)) throw error;
        newer.set(forecast, error.consequences);
        setRefusals(count => count + 1);
        throw new Error(GROWN);
      },
    );
    return [await onDone(result, onProgress), ...((result as Forecast | undefined)?.warnings ?? [])].join(
      ' ',
    );
  };
  const count = (signal: AbortSignal) =>
    read(route, Object.assign({ dryRun: true }, input), signal, FORECAST_WAIT_MS) as Promise<Forecast>;
  return (
    <Deletion {...dialog} target={JSON.stringify(input)} count={count} onSubmit={submit}>
      {forecast => (
        <>
          {children}
          {shown(forecast).length === 0 ? (
            <p class="muted">This deletes no messages, locks out no known client, and lifts no denial.</p>
          ) : (
            <Notice tone="warn">
              <Consequences consequences={shown(forecast)} />
            </Notice>
          )}
        </>
      )}
    </Deletion>
  );
}
