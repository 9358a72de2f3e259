import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { CERTIFICATES, NAMESPACE } from '../../../common/sparkplug/topics.js';
import { metricLines, metricName, metricType, metricValue } from '../../../common/sparkplug/words.js';
import type { ResultOf } from '../../api/calls.js';
import { payloadOf } from '../values/bytes.js';
import { count, plural, visible } from '../values/format.js';
import { CopyButton } from './copy.js';
import { Badge, Empty, Name, Notice, When } from './layout.js';
import { PayloadPreview } from './payload.js';
import { type Column, Table } from './table.js';

export type SparkplugView = ResultOf<'GET /api/v1/retained/sparkplug'>;
type Metric = SparkplugView['metrics'][number];
type MaybeDecoded = Parameters<typeof payloadOf>[0] & { readonly sparkplug?: SparkplugView | undefined };

const CHOICE = 'shoalmq.sparkplug';
const PREVIEW_METRICS = 6;
const PREVIEW_LENGTH = 40;
const VALUE_LENGTH_MAX = 400;
const DATE_MS_MAX = 8.64e15;

export interface Decoding {
  /** The parameter of a trace. */
  readonly decode: 'sparkplug' | undefined;
  /** Renders the switch, if it is on or one of the topics or filters belongs to Sparkplug. */
  switchFor(topics: readonly (string | undefined)[]): VNode | false;
}

/** Returns the operator's choice whether to decode Sparkplug, which the browser remembers for all pages. */
export function useDecoding(): Decoding {
  const [isOn, setOn] = useState(localStorage.getItem(CHOICE) !== null);
  const toggle = () => {
    if (isOn) localStorage.removeItem(CHOICE);
    else localStorage.setItem(CHOICE, 'on');
    setOn(!isOn);
  };
  const isSparkplug = (topic = '') => [NAMESPACE, CERTIFICATES].some(start => `${topic}/`.startsWith(start));
  return {
    decode: isOn ? 'sparkplug' : undefined,
    switchFor: topics =>
      (isOn || topics.some(isSparkplug)) && (
        <button type="button" aria-pressed={isOn} onClick={toggle}>
          Decode Sparkplug
        </button>
      ),
  };
}

/** Renders the beginning of a message on one line: its metrics if it is decoded, and otherwise its payload. */
export function MessagePreview({ message }: { readonly message: MaybeDecoded }): VNode {
  const { sparkplug } = message;
  if (sparkplug === undefined || sparkplug.error !== undefined)
    return <PayloadPreview payload={payloadOf(message)} />;
  const { metrics, omitted = 0 } = sparkplug;
  const texts = metrics
    .slice(0, PREVIEW_METRICS)
    .map(one => `${metricName(one)} = ${metricValue(one, PREVIEW_LENGTH)}`);
  if (metrics.length + omitted > texts.length) texts.push('…');
  return <bdi class="preview">{visible(texts.join(', ')) || 'no metrics'}</bdi>;
}

/** The lines are rendered only when they are opened, because a birth has thousands. */
export function OpenablePreview({ message }: { readonly message: MaybeDecoded }): VNode {
  const [isOpen, setOpen] = useState(false);
  return (
    <details class="decoded" onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>
        <MessagePreview message={message} />
      </summary>
      {isOpen && (
        <pre>
          {metricLines(message.sparkplug!, VALUE_LENGTH_MAX).map((line, at) => (
            <bdi key={at}>
              {visible(line)}
              {'\n'}
            </bdi>
          ))}
        </pre>
      )}
    </details>
  );
}

const COLUMNS: readonly Column<Metric>[] = [
  {
    title: 'Metric',
    cell: metric =>
      metric.name === undefined ? (
        <Badge tone="warn">{metricName(metric)}</Badge>
      ) : (
        <Name text={metric.name} />
      ),
  },
  { title: 'Value', cell: metric => <Name text={metricValue(metric, VALUE_LENGTH_MAX)} /> },
  {
    title: 'Type',
    cell: metricType,
  },
  {
    title: 'Time',
    cell: ({ timestamp }) =>
      typeof timestamp === 'number' && timestamp <= DATE_MS_MAX ? <When atMs={timestamp} /> : timestamp,
  },
];

export function Metrics({ view }: { readonly view: SparkplugView }): VNode {
  const { metrics, seq, omitted, error } = view;
  if (error !== undefined) return <Notice tone="warn">{visible(error.replace(/^t/, 'T'))}.</Notice>;
  return (
    <figure class="payload metrics" aria-label="Metrics">
      <figcaption class="row">
        <span class="muted grow">
          {plural(metrics.length, 'metric')}
          {omitted !== undefined && `, and ${count(omitted)} more that do not fit`}
          {seq !== undefined && `, sequence number ${seq}`}
        </span>
        <CopyButton label="Copy as JSON" text={() => JSON.stringify(view)} />
      </figcaption>
      <Table
        rows={metrics}
        keyOf={(_, at) => at}
        columns={COLUMNS}
        empty={<Empty title="The message has no metrics">Its payload may have a body.</Empty>}
      />
      {metrics.some(({ name }) => name === undefined) && (
        <p class="muted">
          An alias gets its name from the next birth, or at once if the broker is Sparkplug Aware.
        </p>
      )}
    </figure>
  );
}
