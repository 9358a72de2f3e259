import type { VNode } from 'preact';
import { call, read } from '../requests.js';
import { plural } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { foldedText } from '../widgets/devices.js';
import { Name, Notice } from '../widgets/layout.js';

const EXAMPLES_MAX = 5;

interface Selection {
  readonly tenant: string;
  readonly prefix: string;
}

/** The examples are folded, so that one-time ids do not hide a real device with the same prefix. */
async function countLoss(selection: Selection, signal: AbortSignal) {
  const query = { ...selection, view: 'gone', limit: EXAMPLES_MAX } as const;
  const [{ counts, missing }, { items, total }] = await Promise.all([
    read('GET /api/v1/devices', query, signal),
    read('GET /api/v1/devices', { ...query, fold: true }, signal),
  ]);
  return { counts, missing, items, total };
}

/** Renders the button and the dialog that forget the past connections of all client ids with a prefix. */
export function DeviceDeletion(
  props: Selection & { readonly action: string; readonly onDeleted: () => void },
): VNode {
  const { action, onDeleted, ...selection } = props;
  const forget = async () => {
    const { forgotten, missing } = await call('DELETE /api/v1/devices', selection);
    onDeleted();
    const later =
      missing.length === 0 ? '' : ` ${missing.join(', ')} did not answer, and will forget them later.`;
    return `The past connections of ${plural(forgotten, 'client id')} are forgotten.${later}`;
  };
  return (
    <Deletion
      action={action}
      title={
        <>
          Forget all client ids that begin with <Name text={selection.prefix} />?
        </>
      }
      tenant={selection.tenant}
      target={selection.prefix}
      count={signal => countLoss(selection, signal)}
      onSubmit={forget}
    >
      {({ counts, items, total }) => (
        <>
          <p>
            All nodes delete the past connections of <strong>{plural(counts.recorded, 'client id')}</strong>.
            Sessions and open connections stay.
          </p>
          <div>
            {items.map(({ clientId, folded }) => (
              <div key={clientId}>
                <Name text={folded ? `${folded.prefix}…` : clientId} /> {folded && foldedText(folded)}
              </div>
            ))}
            {total > items.length && <div class="muted">and {plural(total - items.length, 'other')}</div>}
          </div>
          {counts.overdue > 0 && (
            <Notice tone="warn">
              {plural(counts.overdue, 'device')} with this prefix {counts.overdue === 1 ? 'is' : 'are'}{' '}
              overdue. A device that is forgotten while it is absent is no longer reported.
            </Notice>
          )}
        </>
      )}
    </Deletion>
  );
}
