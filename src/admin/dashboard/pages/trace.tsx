import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { DEFAULT_TENANT, type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { type TraceEvent, useTrace } from '../tracing.js';
import { timeOfDay, visible } from '../values/format.js';
import { LatestRows } from '../values/latest-rows.js';
import { Badge, Card, ClientLink, Empty, Heading, Name, Notice, type Tone } from '../widgets/layout.js';
import { LiveControl } from '../widgets/live-control.js';
import { queryOf, SearchBy } from '../widgets/search.js';
import { MessagePreview, OpenablePreview, useDecoding } from '../widgets/sparkplug.js';
import { type Column, Table } from '../widgets/table.js';

const ROWS_MAX = 300;
const SECONDS = 300;
const CONDITIONS = {
  clientId: { label: 'Client id is', example: 'sensor-17' },
  topic: { label: 'Topic matches', example: 'home/#' },
  address: { label: 'Address is in', example: '10.1.0.0/16' },
};
const TONES: Readonly<Record<TraceEvent['kind'], Tone>> = {
  in: 'accent',
  out: 'good',
  denied: 'bad',
  dropped: 'bad',
  closed: 'warn',
  notice: 'plain',
};

function Origin({ row: { clientId, tenant, address, node } }: { readonly row: TraceEvent }): VNode {
  const places = [
    tenant && tenant !== DEFAULT_TENANT && `tenant ${visible(tenant)}`,
    useHasSeveralNodes() && `node ${node}`,
  ];
  return (
    <div>
      {clientId ? <ClientLink clientId={clientId} tenant={tenant} /> : address}
      <div class="muted origin">{places.filter(Boolean).join(', ')}</div>
    </div>
  );
}

function messageCell(row: TraceEvent): VNode | false {
  return (
    row.topic !== undefined && (
      <div>
        <Name text={row.topic} />
        {row.sparkplug !== undefined ? (
          <OpenablePreview message={row} />
        ) : (
          row.payloadBase64 !== undefined && <MessagePreview message={row} />
        )}
      </div>
    )
  );
}

const COLUMNS: readonly Column<TraceEvent>[] = [
  { title: 'Time', cell: ({ atMs }) => <time>{timeOfDay(atMs)}</time> },
  {
    title: 'Event',
    cell: ({ kind, packet }) => <Badge tone={TONES[kind]}>{`${packet ?? ''} ${kind}`}</Badge>,
  },
  { title: 'Client', cell: row => <Origin row={row} /> },
  { title: 'Message', cell: messageCell },
  { title: 'Details', cell: ({ detail }) => detail !== '' && <bdi class="prose">{visible(detail)}</bdi> },
];

export function TracePage({ params: { by = 'clientId', text = '' } }: PageProps): VNode {
  const { tenant } = useSession();
  const [starts, setStarts] = useState(0);
  const latest = useMemo(() => new LatestRows<TraceEvent>(ROWS_MAX), [by, text, starts]);
  const rows = latest.newestFirst;
  const { decode, switchFor } = useDecoding();
  const query = queryOf(CONDITIONS, by, text);
  const trace = useTrace(by in query ? { ...query, seconds: SECONDS, tenant, decode } : undefined, event =>
    latest.add(event),
  );
  const start = () => {
    setStarts(starts + 1);
    trace.restart();
  };
  const isRunning = trace.state !== 'stopped';
  return (
    <>
      <Heading
        title="Trace"
        about={`The last ${ROWS_MAX} packets, denials and drops on all nodes, newest first. A trace ends after five minutes.`}
      >
        {by in query && <LiveControl live={trace} />}
        {switchFor([text, ...rows.map(({ topic }) => topic)])}
      </Heading>
      <Card>
        <SearchBy action="Start" conditions={CONDITIONS} values={{ by, text }} onRepeat={start} isRequired>
          {trace.problem && <Notice tone="warn">{visible(trace.problem)}</Notice>}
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
        </SearchBy>
      </Card>
    </>
  );
}
