import type { MqttClient } from 'mqtt';
import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { useLiveRendering } from '../live.js';
import { NEVER, useLoad } from '../loading.js';
import { messageOf } from '../requests.js';
import type { PayloadBytes } from '../values/bytes.js';
import { FieldError } from '../values/field-errors.js';
import { plural, timeOfDay } from '../values/format.js';
import { LatestRows } from '../values/latest-rows.js';
import { Checkbox, Form, Input, QosSelect, type Values } from '../widgets/forms.js';
import { Badge, Button, Card, Empty, Heading, Name, Notice } from '../widgets/layout.js';
import { LiveControl } from '../widgets/live-control.js';
import { PayloadPreview } from '../widgets/payload.js';
import { Table } from '../widgets/table.js';

const MESSAGES_MAX = 200;
const PREVIEW_BYTES = 256;
const CONNECT_MS_MAX = 10_000;
const DISCONNECT = Uint8Array.of(0xe0, 0);

interface Received {
  readonly atMs: number;
  readonly topic: string;
  readonly qos: number;
  readonly retain: boolean;
  readonly payload: PayloadBytes;
}

/** The messages of one connection. */
class Inbox {
  readonly listed = new LatestRows<Received>(MESSAGES_MAX);
  isPaused = false;
  unlisted = 0;

  add(message: Received): void {
    if (this.isPaused) this.unlisted++;
    else this.listed.add(message);
  }
}

const qosOf = ({ qos }: Values) => Number(qos) as 0 | 1 | 2;

/** Connects with MQTT.js, which is loaded only now because it is larger than the rest of the dashboard. */
async function connect(
  { url, clientId, username, password }: Values,
  onMessage: (message: Received) => void,
): Promise<MqttClient> {
  if (!URL.canParse(url!) || new URL(url!).hostname !== location.hostname)
    throw new Error(`this page may connect only to its own host, as in ws://${location.hostname}:8080/mqtt`);
  const { default: mqtt } = await import('mqtt');
  const client = mqtt.connect(url!, {
    clientId: clientId!,
    ...(username ? { username, password: password! } : undefined),
    protocolVersion: 5,
    reconnectPeriod: 0,
    connectTimeout: CONNECT_MS_MAX,
    // The other variant starts a worker from a blob, which the content security policy forbids.
    timerVariant: 'native',
  });
  client.on('message', (topic, bytes, { qos, retain }) => {
    const payload = { bytes: Uint8Array.from(bytes.subarray(0, PREVIEW_BYTES)), length: bytes.length };
    onMessage({ atMs: Date.now(), topic, qos, retain, payload });
  });
  return new Promise((resolve, reject) => {
    client.once('connect', ({ properties }) => {
      client.options.clientId = properties?.assignedClientIdentifier ?? clientId!;
      resolve(client);
    });
    client.on('error', reject);
    client.once('close', () =>
      reject(new FieldError('url', 'no WebSocket listener answers at this address')),
    );
  });
}

export function MqttClientPage(): VNode {
  const [client, setClient] = useState<MqttClient | undefined>(undefined);
  const [ending, setEnding] = useState<string | undefined>(undefined);
  const [inbox, setInbox] = useState(() => new Inbox());
  const renderSoon = useLiveRendering();
  const isShown = useRef(true);
  useEffect(() => () => void (isShown.current = false), []);
  useEffect(() => {
    // A reload would leave a lost device on record. `end` sends its DISCONNECT in a later task, which is too late.
    const leave = () => client?.stream.write(DISCONNECT);
    addEventListener('pagehide', leave);
    return () => {
      removeEventListener('pagehide', leave);
      client?.end();
    };
  }, [client]);
  const listeners = useLoad('GET /api/v1/websocket-listeners', {}, NEVER);
  const listener = listeners.data?.items[0];
  const url = listener && `${listener.kind}://${location.hostname}:${listener.port}${listener.path}`;
  const open = async (values: Values) => {
    setEnding(undefined);
    const received = new Inbox();
    setInbox(received);
    const opened = await connect(values, message => {
      received.add(message);
      renderSoon();
    });
    if (!isShown.current) return void opened.end();
    opened.on('disconnect', ({ reasonCode = 0, properties }) =>
      setEnding(
        messageOf(
          `the broker ended the connection with reason code 0x${reasonCode.toString(16)} ${properties?.reasonString ?? ''}`.trim(),
        ),
      ),
    );
    opened.on('close', () => setClient(current => (current === opened ? undefined : current)));
    setClient(opened);
  };
  return (
    <>
      <Heading
        title="MQTT client"
        about="A real MQTT 5 client over WebSocket, whose credentials decide its tenant and its permissions. It disconnects when you leave this page."
      >
        {client && <Badge tone="good">connected as {client.options.clientId}</Badge>}
        {client && <Button onClick={() => setClient(undefined)}>Disconnect</Button>}
      </Heading>
      {ending && <Notice tone="warn">{ending}</Notice>}
      {listeners.data && !listener && (
        <Notice tone="warn">This node has no WebSocket listener. Set listeners.ws.enabled to true.</Notice>
      )}
      {client ? (
        <Commands client={client} />
      ) : (
        <Card title="Connection">
          <Form action="Connect" onSubmit={open}>
            <Input label="Address" name="url" value={url} required />
            {/* The broker never lists an id that it has assigned as a device that is gone. */}
            <Input label="Client id (optional)" name="clientId" placeholder="assigned by the broker" />
            <Input label="User (optional)" name="username" />
            <Input label="Password" name="password" type="password" />
          </Form>
        </Card>
      )}
      <Messages inbox={inbox} isConnected={client !== undefined} />
    </>
  );
}

function checkTopic(topic: string): void {
  if (/[+#]/.test(topic)) throw new Error('a message needs one topic; only a subscription may have + or #');
}

function Commands({ client }: { readonly client: MqttClient }): VNode {
  const [filters, setFilters] = useState<readonly string[]>([]);
  const { username } = client.options;
  // The rule of the first steps allows these topics.
  const own = username ? `devices/${username.split('/').at(-1)}` : 'demo';
  const subscribe = async (values: Values) => {
    await client.subscribeAsync(values.filter!, { qos: qosOf(values) });
    setFilters(old => [...new Set([...old, values.filter!])]);
  };
  const unsubscribe = (filter: string) =>
    client.unsubscribe(filter, () => setFilters(old => old.filter(one => one !== filter)));
  const publish = async (values: Values) => {
    await client.publishAsync(values.topic!, values.payload!, {
      qos: qosOf(values),
      retain: 'retain' in values,
    });
    return `Sent to ${values.topic}.`;
  };
  return (
    <div class="columns">
      <Card title="Subscribe">
        <Form action="Subscribe" onSubmit={subscribe}>
          <Input label="Filter" name="filter" value={`${own}/#`} required />
          <QosSelect />
        </Form>
        <div class="row">
          {filters.map(filter => (
            <button
              key={filter}
              type="button"
              aria-label={`Unsubscribe from ${filter}`}
              onClick={() => unsubscribe(filter)}
            >
              <Name text={filter} /> ×
            </button>
          ))}
        </div>
      </Card>
      <Card title="Publish">
        <Form action="Publish" onSubmit={publish}>
          <Input label="Topic" name="topic" value={`${own}/hello`} check={checkTopic} required />
          <Input label="Payload" name="payload" blanks="keep" value="it works" />
          <QosSelect />
          <Checkbox label="Retain" name="retain" />
        </Form>
      </Card>
    </div>
  );
}

function Messages({ inbox, isConnected }: { readonly inbox: Inbox; readonly isConnected: boolean }): VNode {
  const [, setPresses] = useState(0);
  const toggle = () => {
    inbox.isPaused = !inbox.isPaused;
    setPresses(count => count + 1);
  };
  const { listed, unlisted, isPaused } = inbox;
  const live = { state: isPaused ? 'stopped' : 'running', restart: toggle, stop: toggle } as const;
  return (
    <Card title="Received messages" aside={isConnected && <LiveControl live={live} />}>
      {(listed.total > MESSAGES_MAX || unlisted > 0) && (
        <p class="muted">
          {listed.total > MESSAGES_MAX &&
            `These are the last ${MESSAGES_MAX} of ${plural(listed.total, 'message')}. `}
          {unlisted > 0 && `The list leaves out ${plural(unlisted, 'message')} that arrived during a pause.`}
        </p>
      )}
      <Table
        rows={listed.newestFirst}
        keyOf={({ number }) => number}
        columns={[
          { title: 'Time', cell: ({ atMs }) => <time>{timeOfDay(atMs)}</time> },
          { title: 'Topic', cell: ({ topic }) => <Name text={topic} /> },
          { title: 'Payload', cell: ({ payload }) => <PayloadPreview payload={payload} /> },
          { title: 'QoS', cell: ({ qos, retain }) => (retain ? `${qos}, retained` : String(qos)) },
        ]}
        empty={
          <Empty title="No message has arrived">
            Connect, subscribe to a filter, and publish to a topic that it matches.
          </Empty>
        }
      />
    </Card>
  );
}
