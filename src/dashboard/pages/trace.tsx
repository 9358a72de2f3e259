import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { TraceEvent } from '../../contract/trace.js';
import { timeOfDay, visible } from '../format.js';
import { useStream } from '../loading.js';
import { goTo } from '../location.js';
import { withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Form, Input, Select } from '../widgets/forms.js';
import { Badge, Card, ClientLink, Empty, Heading, Name, Notice, type Tone } from '../widgets/layout.js';
import { PayloadPreview, payloadOf } from '../widgets/payload.js';
import { type Column, Table } from '../widgets/table.js';

const ROWS_MAX = 300;
const SECONDS = 300;
/** The keys are the query parameters of a trace. */
const SUBJECTS = { clientId: 'Client id', topic: 'Topic filter', address: 'Address' };
const TONES: Readonly<Record<TraceEvent['kind'], Tone>> = {
  in: 'accent',
  out: 'good',
  denied: 'bad',
  dropped: 'bad',
  closed: 'warn',
  notice: 'plain',
};

interface Row extends TraceEvent {
  readonly number: number;
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'Time', cell: ({ atMs }) => <time>{timeOfDay(atMs)}</time> },
  { title: 'Node', cell: ({ node }) => node, isOptional: true },
  {
    title: 'Client',
    cell: ({ clientId, tenant, address }) =>
      clientId ? <ClientLink clientId={clientId} tenant={tenant} /> : address,
  },
  {
    title: 'Event',
    cell: ({ kind, packet }) => <Badge tone={TONES[kind]}>{`${packet ?? ''} ${kind}`}</Badge>,
  },
  { title: 'Topic', cell: ({ topic }) => topic !== undefined && <Name text={topic} /> },
  {
    title: 'Payload',
    cell: row => row.payloadBase64 !== undefined && <PayloadPreview payload={payloadOf(row)} />,
    isOptional: true,
  },
  { title: 'Details', cell: ({ detail }) => <bdi class="prose">{visible(detail)}</bdi> },
];

export function TracePage({ params: { by = 'clientId', text = '' } }: PageProps): VNode {
  const { tenant } = useSession();
  const [rows, setRows] = useState<readonly Row[]>([]);
  const path = text === '' ? undefined : withQuery('/api/v1/trace', { [by]: text, seconds: SECONDS, tenant });
  const trace = useStream<TraceEvent>(path, events =>
    setRows(old => {
      const added = events.map((event, index) => ({ ...event, number: (old[0]?.number ?? 0) + index + 1 }));
      return [...added.reverse(), ...old].slice(0, ROWS_MAX);
    }),
  );
  const start = (values: object) => {
    setRows([]);
    goTo('trace', { ...values, tenant });
    trace.restart();
  };
  const isRunning = trace.state !== 'ended';
  const stop = isRunning && (
    <button type="button" onClick={trace.stop}>
      Stop
    </button>
  );
  return (
    <>
      <Heading
        title="Trace"
        about="Packets, denials and drops as they happen on all nodes, newest first. A trace ends after five minutes."
      >
        {isRunning && <Badge tone="good">{trace.state}</Badge>}
      </Heading>
      <Card>
        <Form action="Start" onSubmit={start} buttons={stop}>
          <Select label="Follow" name="by" value={by} options={SUBJECTS} />
          <Input label="Which" name="text" value={text} required />
        </Form>
        {trace.error && <Notice tone="bad">{trace.error}</Notice>}
        <Table
          rows={rows}
          keyOf={({ number }) => number}
          columns={COLUMNS}
          empty={
            isRunning ? (
              <Empty title="Nothing has happened yet">Let the client connect or publish.</Empty>
            ) : (
              <Empty title="No trace is running">
                Enter a client id, a topic filter or an address, and start one.
              </Empty>
            )
          }
        />
      </Card>
    </>
  );
}
