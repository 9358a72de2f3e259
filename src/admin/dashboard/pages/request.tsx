import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { usePages } from '../loading.js';
import { call } from '../requests.js';
import { type PageProps, useOneTenant } from '../session.js';
import { Checkbox, Form, Input, Select, type Values } from '../widgets/forms.js';
import { Card, ClientLink, Empty, Heading, Name } from '../widgets/layout.js';
import { Message, type StoredMessage } from '../widgets/message.js';
import { MessageFields, payloadIn } from './topic.js';

const DEVICES = {
  properties: 'MQTT 5, by Response Topic and Correlation Data',
  topic: 'Any version, on a topic that I name',
};
const TIMEOUTS = { 2: '2 s', 10: '10 s', 30: '30 s', 60: '60 s' };
const FILTERS_SHOWN = 10;

/** A device's page links here with its client id as `id`, and its tenant as `of`. */
export function RequestPage({ params }: PageProps): VNode {
  const chosen = useOneTenant();
  const tenant = params.of ?? chosen;
  const [device, setDevice] = useState('properties');
  const [{ isWaiting, response }, setState] = useState<{ isWaiting?: true; response?: StoredMessage }>({});
  const send = async (values: Values) => {
    setState({ isWaiting: true });
    try {
      const body = {
        topic: values.topic!,
        ...payloadIn(values),
        timeoutSeconds: Number(values.timeout),
        responseTopic: values.responseTopic,
        correlationField: values.correlationField || undefined,
        ignoreRetained: values.ignoreRetained !== undefined || undefined,
      };
      setState({ response: await call('POST /api/v1/request', { tenant, body }) });
    } catch (error) {
      setState({});
      throw error;
    }
  };
  const where = (
    <span class="muted">
      Tenant <Name text={tenant} />
    </span>
  );
  return (
    <>
      <Heading title="Ask a device" about="Send one request to a connected device, and see its response." />
      <Card title="Request" aside={where}>
        {params.id !== undefined && <Filters clientId={params.id} tenant={tenant} />}
        <Form action="Send" onSubmit={send} isStacked>
          <MessageFields topic={params.topic} example="devices/lamp/get" />
          <div class="inline">
            <Select label="Format" name="format" options={{ text: 'Text', json: 'JSON', hex: 'Hex' }} />
            <Select label="Timeout" name="timeout" value="10" options={TIMEOUTS} />
            <Select label="How the device responds" name="device" options={DEVICES} onChange={setDevice} />
          </div>
          {device === 'topic' && <ResponseFields />}
        </Form>
      </Card>
      <Card title="Response" aside={response && <Name text={response.topic} />}>
        {response ? (
          <Message message={response} />
        ) : (
          <Empty title={isWaiting ? 'Waiting for the device…' : 'There is no response to show'}>
            A device needs permission to publish to the response topic. Unless you name one, that is below{' '}
            <code>shoalmq/responses/</code>.
          </Empty>
        )}
      </Card>
    </>
  );
}

/** Shows the topics on which a device can be reached. */
function Filters(client: { readonly clientId: string; readonly tenant: string }): VNode {
  const { data } = usePages('GET /api/v1/subscriptions', client, FILTERS_SHOWN);
  const filters = data?.items.map(({ filter }, at) => [at > 0 && ', ', <Name key={filter} text={filter} />]);
  return (
    <p>
      <ClientLink {...client} />{' '}
      {filters?.length === 0 ? (
        'has no subscription, so no request reaches it'
      ) : (
        <>subscribes to {filters ?? '…'}</>
      )}
      {data?.cursor !== undefined && ' and more'}.
    </p>
  );
}

function ResponseFields(): VNode {
  return (
    <>
      <div class="inline">
        <Input
          label="Response topic"
          name="responseTopic"
          blanks="ask"
          placeholder="devices/lamp/result"
          required
        />
        <Input
          label="JSON field that the device copies (optional)"
          name="correlationField"
          placeholder="id"
        />
      </div>
      <Checkbox label="Ignore retained messages, such as a periodic status" name="ignoreRetained" />
    </>
  );
}
