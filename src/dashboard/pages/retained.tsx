import type { VNode } from 'preact';
import type { MessageView } from '../../clients/clients.js';
import { size } from '../format.js';
import { useLoad, usePages } from '../loading.js';
import { goTo, linkTo } from '../location.js';
import { request, withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Confirm, Form, Input } from '../widgets/forms.js';
import { Await, Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { Message } from '../widgets/message.js';
import { PayloadPreview, payloadOf } from '../widgets/payload.js';
import { PagedTable } from '../widgets/table.js';

const PER_PAGE = 50;

export function RetainedPage({ params: { filter = '#', topic } }: PageProps): VNode {
  const { tenant, mayChange } = useSession();
  const pathOf = (matching: string) => withQuery('/api/v1/retained', { filter: matching, tenant });
  const paged = usePages<MessageView>(pathOf(filter), PER_PAGE, Number.POSITIVE_INFINITY);
  const search = (values: object) => {
    goTo('retained', { ...values, tenant });
    paged.reload();
  };
  const deletion = (action: string, matching: string) => (
    <Confirm
      action={action}
      question="Delete for good?"
      onSubmit={() => request('DELETE', pathOf(matching)).then(() => search({ filter }))}
    >
      <p>
        Every retained message that matches <Name text={matching} /> is deleted. Subscribers are not told.
      </p>
    </Confirm>
  );
  const link = (message: MessageView) => (
    <a href={linkTo('retained', { filter, topic: message.topic, tenant })} onClick={() => scrollTo(0, 0)}>
      <Name text={message.topic} />
    </a>
  );
  return (
    <>
      <Heading
        title="Retained messages"
        about="The last retained message of each topic, which new subscribers get at once."
      >
        {mayChange && paged.data?.items[0] && deletion('Delete all that match', filter)}
      </Heading>
      {topic && <Selected topic={topic} back={linkTo('retained', { filter, tenant })} />}
      <Card>
        <Form action="Search" onSubmit={search}>
          <Input label="Topic filter" name="filter" value={filter} required />
        </Form>
        <PagedTable
          paged={paged}
          keyOf={message => message.topic}
          columns={[
            { title: 'Topic', cell: link },
            { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
            {
              title: 'Size',
              cell: ({ payloadBytes }) => size(payloadBytes),
              isNumber: true,
              isOptional: true,
            },
            { title: 'QoS', cell: ({ qos }) => qos, isNumber: true, isOptional: true },
            {
              title: 'Published',
              cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} />,
              isOptional: true,
            },
            mayChange && { title: '', cell: message => deletion('Delete', message.topic) },
          ]}
          empty={
            <Empty title="No retained message matches">
              Publish one with the retain flag, for example in the <a href={linkTo('try')}>MQTT client</a>.
            </Empty>
          }
        />
      </Card>
    </>
  );
}

function Selected({ topic, back }: { readonly topic: string; readonly back: string }): VNode {
  const { tenant } = useSession();
  const loaded = useLoad<MessageView>(
    withQuery('/api/v1/retained/message', { topic, tenant }),
    Number.POSITIVE_INFINITY,
  );
  return (
    <Card title="Message" aside={<a href={back}>Close</a>}>
      <Name text={topic} />
      <Await loaded={loaded}>{message => <Message message={message} />}</Await>
    </Card>
  );
}
