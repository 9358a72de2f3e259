import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { parseTopicOrCertificate } from '../../../common/sparkplug/topics.js';
import { metricName } from '../../../common/sparkplug/words.js';
import { matches } from '../../../common/topic/topic.js';
import { NEVER, useLoad, usePages } from '../loading.js';
import { linkWith, refine } from '../location.js';
import { call } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { isWill, type TraceEvent, wholeReaderOf } from '../tracing.js';
import { base64OfHex, isCut, payloadOf } from '../values/bytes.js';
import { FieldError } from '../values/field-errors.js';
import { count, plural, precise, size, timeOfDay } from '../values/format.js';
import { defaultPath, jsonLines, numbersIn, pathLabel, SWITCH_NOTE } from '../values/json.js';
import { Chart, TEAL } from '../widgets/chart.js';
import { CopyButton } from '../widgets/copy.js';
import { Checkbox, Form, Input, QosSelect, Select, TextArea, type Values } from '../widgets/forms.js';
import { Await, Button, Card, ClientLink, Empty, Name, Notice, SmallButton } from '../widgets/layout.js';
import { Message } from '../widgets/message.js';
import { Payload, WillMark } from '../widgets/payload.js';
import { MessagePreview, Metrics, type SparkplugView } from '../widgets/sparkplug.js';
import { keyOfSubscription, SUBSCRIPTION } from '../widgets/subscriptions.js';
import { PagedTable } from '../widgets/table.js';
import { TopicArchive } from './archive-cards.js';
import { RetainedDeletion } from './retained-deletion.js';

const RECEIVERS_PER_PAGE = 8;
const VALUES_PER_STEP = 50;

interface TopicProps {
  readonly topic: string;
  /** The filter that the page follows. */
  readonly filter: string;
  /** True if Sparkplug is shown as metrics. */
  readonly decodes: boolean;
  /** The last messages, oldest first. */
  readonly values: readonly TraceEvent[];
}

export function TopicDetails({ topic, filter, decodes, values }: TopicProps): VNode {
  const { mayChange } = useSession();
  const name = { topic, tenant: useOneTenant() };
  const retained = useLoad('GET /api/v1/retained/message', name);
  const isDecodable = decodes && retained.data !== undefined && parseTopicOrCertificate(topic) !== undefined;
  const decoded = useLoad('GET /api/v1/retained/sparkplug', isDecodable ? name : undefined);
  const retainedCard = retained.error?.status !== 404 && (retained.data || retained.error) && (
    <Card
      title="Retained message"
      aside={mayChange && retained.data && <RetainedDeletion action="Delete" filter={topic} />}
    >
      <Await loaded={retained}>{message => <Message message={message} decoded={decoded.data} />}</Await>
    </Card>
  );
  return (
    <>
      <a href={linkWith({ topic: undefined })} class="narrow-only">
        All topics
      </a>
      <Card>
        <header>
          <h2 class="grow">
            <Name text={topic} />
          </h2>
          <CopyButton label="Copy topic" text={() => topic} />
        </header>
        {values.length > 0 ? (
          <LiveValues values={values} />
        ) : matches(filter, topic) ? (
          <p class="muted">No message has been seen while this page was open.</p>
        ) : (
          <Notice tone="plain">
            The filter <Name text={filter} /> does not match this topic.{' '}
            <a href={linkWith({ filter: topic })}>Follow this topic</a>
          </Notice>
        )}
      </Card>
      {values.length === 0 && retainedCard}
      <TopicArchive {...name} />
      {mayChange && !topic.startsWith('$SYS/') && <Publish topic={topic} />}
      {values.length > 0 && retainedCard}
      <Receivers topic={topic} />
    </>
  );
}

/** Renders one message, which is the latest until the operator chooses another, a chart, and the list of all. */
function LiveValues({ values }: Pick<TopicProps, 'values'>): VNode {
  const [pinned, pin] = useState<TraceEvent | undefined>(undefined);
  const [listedMax, setListedMax] = useState(VALUES_PER_STEP);
  const shown = pinned ?? values.at(-1)!;
  const previous = values[values.indexOf(shown) - 1];
  const row = (value: TraceEvent) => (
    <li key={value}>
      <button
        type="button"
        aria-pressed={value === pinned}
        onClick={() => pin(value === pinned ? undefined : value)}
      >
        <time>{timeOfDay(value.atMs)}</time>
        {isWill(value) && <WillMark />}
        <MessagePreview message={value} />
      </button>
    </li>
  );
  return (
    <>
      <p class="muted">
        {pinned ? 'Earlier' : 'Latest'} message at <time>{timeOfDay(shown.atMs)}</time>, QoS {shown.qos}
        {shown.retain && ', with the retain flag'}
        {shown.clientId && (
          <>
            , from <ClientLink clientId={shown.clientId} tenant={shown.tenant} />
          </>
        )}{' '}
        {isWill(shown) && <WillMark />}{' '}
        {pinned && <SmallButton onClick={() => pin(undefined)}>Show the latest</SmallButton>}
      </p>
      {shown.sparkplug && <Metrics view={shown.sparkplug} />}
      {(!shown.sparkplug || shown.sparkplug.error) && (
        <Payload
          topic={shown.topic!}
          payload={payloadOf(shown)}
          readWhole={wholeReaderOf(shown)}
          previous={previous && payloadOf(previous)}
        />
      )}
      <NumberChart values={values} />
      <h3>Last values ({count(values.length)})</h3>
      <ol class="values" aria-label="Last values">
        {values.slice(-listedMax).reverse().map(row)}
        {values.length > listedMax && (
          <li>
            <Button onClick={() => setListedMax(listedMax + VALUES_PER_STEP)}>Show older values</Button>
          </li>
        )}
      </ol>
    </>
  );
}

interface Readings {
  readonly numbers: ReadonlyMap<string, number>;
  /** The paths whose values were words such as `ON`. */
  readonly switches: ReadonlySet<string>;
  readonly isCut?: boolean;
}

const readingsByMessage = new WeakMap<TraceEvent, Readings>();

function readingsOf(message: TraceEvent): Readings {
  const readings = readingsByMessage.get(message) ?? read(message);
  readingsByMessage.set(message, readings);
  return readings;
}

const numbersOf = (message: TraceEvent) => readingsOf(message).numbers;

function read(message: TraceEvent): Readings {
  if (message.sparkplug) return readMetrics(message.sparkplug);
  const payload = payloadOf(message);
  const switches = new Set<string>();
  const numbers = numbersIn(new TextDecoder().decode(payload.bytes), isCut(payload), switches);
  return { numbers, switches, isCut: isCut(payload) };
}

/** The chart has the times of arrival, so it leaves historical values out. */
function readMetrics({ metrics }: SparkplugView): Readings {
  const isCharted = ({ type = '', value, isHistorical }: SparkplugView['metrics'][number]) =>
    /^(U?Int\d+|Float|Double|Boolean)$/.test(type) &&
    value !== null &&
    Number.isFinite(Number(value)) &&
    !isHistorical;
  const pathOf = (metric: SparkplugView['metrics'][number]) => `.${metricName(metric)}`;
  return {
    numbers: new Map(metrics.filter(isCharted).map(one => [pathOf(one), Number(one.value)])),
    switches: new Set(metrics.filter(({ type }) => type === 'Boolean').map(pathOf)),
  };
}

function omissionsOf(values: readonly TraceEvent[], path: string): string {
  const wills = values.filter(isWill).length;
  // A Sparkplug message has only the metrics that have changed.
  const without = values.filter(
    value => !isWill(value) && !value.sparkplug && !numbersOf(value).has(path) && !readingsOf(value).isCut,
  ).length;
  const parts = [
    without > 0 && `${plural(without, 'message')} without this number`,
    wills > 0 && plural(wills, 'last will'),
  ].filter(Boolean);
  return parts.length === 0 ? '' : `, leaving out ${parts.join(' and ')}`;
}

function NumberChart({ values: all }: Pick<TopicProps, 'values'>): VNode {
  const values = all.filter(value => !isWill(value));
  const chosen = useSession().params.number;
  const counts = new Map<string, number>();
  for (const value of values)
    for (const one of numbersOf(value).keys()) counts.set(one, (counts.get(one) ?? 0) + 1);
  const paths = [...new Set([...counts.keys()].concat(chosen ?? []))];
  const path =
    chosen ??
    defaultPath(
      paths,
      () => true,
      one => counts.get(one)!,
    );
  const chart = useMemo(() => {
    // Messages from different threads may arrive out of order.
    const points = values
      .filter(value => numbersOf(value).has(path!))
      .sort((one, other) => one.atMs - other.atMs);
    return {
      atMs: points.map(({ atMs }) => atMs),
      numbers: points.map(value => numbersOf(value).get(path!)!),
    };
  }, [values.at(-1), path]);
  const cut = values.filter(value => readingsOf(value).isCut);
  const cutNote = cut[0] && (
    <Notice tone="warn">
      Of {plural(cut.length, 'message')}, this page gets only the first {size(payloadOf(cut[0]).bytes.length)}
      , so the chart lacks their later numbers.
    </Notice>
  );
  if (path === undefined) return <>{cutNote}</>;
  const { atMs, numbers } = chart;
  return (
    <>
      <div class="inline">
        <Select
          label="Chart of"
          name="path"
          value={path}
          options={paths.map(one => [one, pathLabel(one)] as const)}
          onChange={number => refine({ number })}
        />
        {numbers.length > 0 && (
          <p class="muted">
            from {precise(Math.min(...numbers))} to {precise(Math.max(...numbers))}
            {omissionsOf(all, path)}.{' '}
            {values.some(value => readingsOf(value).switches.has(path)) && SWITCH_NOTE}
          </p>
        )}
      </div>
      {cutNote}
      <Chart
        key={path}
        label={`Chart of ${pathLabel(path)}`}
        atMs={atMs}
        lines={[{ label: pathLabel(path), values: numbers, colour: TEAL }]}
        format={precise}
        isMeasured
      />
    </>
  );
}

export function payloadIn({ payload = '', format }: Values): { payload: string } | { payloadBase64: string } {
  if (format === 'json' && jsonLines(payload) === undefined)
    throw new FieldError('payload', 'the payload is not valid JSON');
  if (format !== 'hex') return { payload };
  const payloadBase64 = base64OfHex(payload);
  if (payloadBase64 === undefined)
    throw new FieldError('payload', 'give pairs of hexadecimal digits, such as 00 ff 1a');
  return { payloadBase64 };
}

export function MessageFields(props: {
  readonly topic: string | undefined;
  readonly example: string;
}): VNode {
  const { topic, example } = props;
  return (
    <>
      <Input label="Topic" name="topic" blanks="ask" value={topic} placeholder={example} required />
      <TextArea label="Payload" name="payload" rows={3} />
    </>
  );
}

export function Publish(props: {
  readonly topic: string;
  readonly onPublished?: (topic: string) => void;
}): VNode {
  const tenant = useOneTenant();
  const publish = async (values: Values) => {
    const { topic = '', qos } = values;
    const body = { topic, ...payloadIn(values), qos: Number(qos), retain: 'retain' in values };
    const { result } = await call('POST /api/v1/publish', { tenant, body });
    props.onPublished?.(topic);
    if (result === 'delayed') return `Stored in the tenant ${tenant} until it is due.`;
    return `Published to ${topic} in the tenant ${tenant}${result === 'no-subscribers' ? ', where no subscriber has taken it' : ''}.`;
  };
  const warningFor = async ({ payload = '', format, retain }: Values) =>
    retain !== undefined &&
    (format === 'hex' ? payload.trim() : payload) === '' &&
    'An empty retained message deletes the retained message of the topic.';
  const where = (
    <span class="muted">
      Tenant <Name text={tenant} />
    </span>
  );
  return (
    <Card title="Publish" aside={where}>
      <Form
        action="Publish"
        onSubmit={publish}
        warningFor={warningFor}
        warnedAction="Delete the retained message"
      >
        <MessageFields topic={props.topic} example="home/lamp/set" />
        <Select label="Format" name="format" options={{ text: 'Text', json: 'JSON', hex: 'Hex' }} />
        <QosSelect />
        <Checkbox label="Retain" name="retain" />
      </Form>
    </Card>
  );
}

function Receivers({ topic }: { readonly topic: string }): VNode {
  const paged = usePages(
    'GET /api/v1/receivers',
    { topic, tenant: useOneTenant() },
    RECEIVERS_PER_PAGE,
    NEVER,
  );
  return (
    <Card title="Receivers">
      <PagedTable
        paged={paged}
        keyOf={keyOfSubscription}
        columns={[SUBSCRIPTION.client, SUBSCRIPTION.filter, SUBSCRIPTION.state]}
        empty={
          <Empty title="No client subscribes to this topic">
            If one should, open its page and use Explain.
          </Empty>
        }
      />
    </Card>
  );
}
