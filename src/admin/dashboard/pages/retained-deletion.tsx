import type { VNode } from 'preact';
import { amountText } from '../../../common/base/units.js';
import { countItems, deleteInSteps } from '../../api/calls.js';
import { call, read } from '../requests.js';
import { useOneTenant } from '../session.js';
import { plural } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { Name } from '../widgets/layout.js';

const EXAMPLES_MAX = 5;

interface Selection {
  readonly tenant: string;
  readonly filter: string;
  readonly olderThanSeconds?: number | undefined;
}

interface Loss {
  readonly messages: number;
  readonly examples: readonly string[];
  /** The time that the age has meant in the count. The deletion takes no later message. */
  readonly publishedBeforeMs: number | undefined;
}

async function countLoss(selection: Selection, signal: AbortSignal): Promise<Loss> {
  const { tenant, filter, olderThanSeconds } = selection;
  const publishedBeforeMs =
    olderThanSeconds === undefined
      ? undefined
      : (await read('GET /api/v1/retained/stale', { ...selection, limit: 1 }, signal)).publishedBeforeMs;
  const list = publishedBeforeMs === undefined ? 'GET /api/v1/retained' : 'GET /api/v1/retained/stale';
  const examples: string[] = [];
  const messages = await countItems(async page => {
    const found = await read(
      list,
      { ...page, filter, tenant, publishedBeforeMs, payloadBytesMax: 0 },
      signal,
    );
    examples.push(...found.items.slice(0, EXAMPLES_MAX - examples.length).map(({ topic }) => topic));
    return found;
  });
  return { messages, examples, publishedBeforeMs };
}

function remove({ olderThanSeconds, ...topics }: Selection, loss: Loss, cursor: string) {
  if (olderThanSeconds === undefined) return call('DELETE /api/v1/retained', { ...topics, cursor });
  return call('DELETE /api/v1/retained/stale', {
    ...topics,
    publishedBeforeMs: loss.publishedBeforeMs,
    cursor,
  });
}

export function RetainedDeletion(
  props: Omit<Selection, 'tenant'> & { readonly action: string; readonly onDeleted?: () => void },
): VNode | null {
  const { action, filter, olderThanSeconds } = props;
  const tenant = useOneTenant();
  // Only the broker changes these topics.
  if (filter.startsWith('$SYS/')) return null;
  const selection = { tenant, filter, olderThanSeconds };
  const age = olderThanSeconds !== undefined && ` older than ${amountText(olderThanSeconds, 'seconds')}`;
  const onSubmit = async (loss: Loss, _: unknown, onProgress: (text: string) => void) => {
    const deleted = await deleteInSteps(
      cursor => remove(selection, loss, cursor),
      count => onProgress(`Deleted ${plural(count, 'retained message')} so far…`),
    );
    props.onDeleted?.();
    return `Deleted ${plural(deleted, 'retained message')} of the tenant ${tenant}.`;
  };
  return (
    <Deletion
      action={action}
      title={
        <>
          Delete <Name text={filter} />
          {age} for good?
        </>
      }
      tenant={tenant}
      target={JSON.stringify(selection)}
      count={signal => countLoss(selection, signal)}
      countsOf={({ messages }) => [messages]}
      onSubmit={onSubmit}
    >
      {({ messages, examples }) => (
        <>
          <p>
            This deletes <strong>{plural(messages, 'retained message')}</strong>. Subscribers are not told.
          </p>
          <div>
            {examples.map(topic => (
              <div key={topic}>
                <Name text={topic} />
              </div>
            ))}
            {messages > examples.length && (
              <div class="muted">and {plural(messages - examples.length, 'other')}</div>
            )}
          </div>
          {age && (
            <p>
              An old message may still be in use, such as a setting or the status of a device that has stayed
              connected.
            </p>
          )}
        </>
      )}
    </Deletion>
  );
}
