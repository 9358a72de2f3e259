import type { VNode } from 'preact';
import { localText } from '../../../common/base/io/date-text.js';
import type { ItemOf } from '../../api/calls.js';
import { usePages } from '../loading.js';
import { call, type RequestError } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { Dialog, Input } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { PayloadPreview } from '../widgets/payload.js';
import { Search } from '../widgets/search.js';
import { PagedTable } from '../widgets/table.js';

const PER_PAGE = 50;

export function DelayedPage({ params: { filter } }: PageProps): VNode {
  const { mayChange } = useSession();
  const tenant = useOneTenant();
  const paged = usePages('GET /api/v1/delayed', { filter, tenant }, PER_PAGE);
  const deletion = ({ id, topic, dueAtMs }: ItemOf<'GET /api/v1/delayed'>) => {
    const remove = async () => {
      const { deleted } = await call('DELETE /api/v1/delayed/:id', { id, tenant }).catch(
        (error: RequestError) => (error.status === 404 ? { deleted: 0 } : Promise.reject(error)),
      );
      if (deleted === 0)
        throw new Error('it is too late: the message has been published or deleted meanwhile');
      return `The delayed message was deleted.${dueAtMs > Date.now() ? '' : ' It was due, and may have been published.'}`;
    };
    return (
      <Dialog action="Delete" title="Delete for good?" tenant={tenant} onSubmit={remove} isDangerous>
        <p>
          The message to <Name text={topic} /> is published at {localText(dueAtMs)}, unless you delete it
          before then.
        </p>
      </Dialog>
    );
  };
  return (
    <>
      <Heading title="Delayed messages" about="The broker publishes each of these when it is due." />
      <Card>
        <Search values={{ filter }} fields={<Input label="Topic filter" name="filter" blanks="ask" />}>
          <PagedTable
            paged={paged}
            keyOf={({ id }) => id}
            columns={[
              { title: 'Topic', cell: ({ topic }) => <Name text={topic} /> },
              { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
              { title: 'Publisher', cell: ({ clientId }) => (clientId ? <Name text={clientId} /> : 'API') },
              { title: 'Due', cell: ({ dueAtMs }) => <When atMs={dueAtMs} /> },
              mayChange && { title: '', cell: deletion },
            ]}
            empty={
              <Empty title="No delayed message matches">
                A message to <code>$delayed/60/lamp/off</code> is published to <code>lamp/off</code> a minute
                later.
              </Empty>
            }
          />
        </Search>
      </Card>
    </>
  );
}
