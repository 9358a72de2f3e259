import type { VNode } from 'preact';
import { type BridgeRow, type BridgeState, type BridgesReport, droppedOf } from '../../contract/bridges.js';
import { count, visible } from '../format.js';
import { useLoad } from '../loading.js';
import { withQuery } from '../requests.js';
import { useSession } from '../session.js';
import { Await, Badge, Card, Empty, Heading, Name, Notice, type Tone, When } from '../widgets/layout.js';
import { type Column, Table } from '../widgets/table.js';

const TONES: Readonly<Record<BridgeState, Tone>> = {
  connected: 'good',
  starting: 'plain',
  connecting: 'warn',
  disconnected: 'bad',
  unassigned: 'bad',
};

const COLUMNS: readonly Column<BridgeRow>[] = [
  { title: 'Bridge', cell: ({ name }) => <Name text={name} /> },
  { title: 'Other broker', cell: ({ url }) => <Name text={url} />, isOptional: true },
  { title: 'Tenant', cell: ({ tenant }) => <Name text={tenant} />, isOptional: true },
  { title: 'Node', cell: ({ node }) => node && <Name text={node} />, isOptional: true },
  { title: 'State', cell: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge> },
  { title: 'Since', cell: ({ sinceMs }) => <When atMs={sinceMs} />, isOptional: true },
  { title: 'Backlog', cell: ({ backlog }) => backlog && count(backlog.messages), isNumber: true },
  { title: 'Out', cell: row => count(row.out.forwarded), isNumber: true, isOptional: true },
  { title: 'In', cell: row => count(row.in.forwarded), isNumber: true, isOptional: true },
  {
    title: 'Dropped',
    cell: row => count(droppedOf(row.in) + droppedOf(row.out) + (row.backlog?.dropped ?? 0)),
    isNumber: true,
  },
];

export function BridgesPage(): VNode {
  const { tenant } = useSession();
  const loaded = useLoad<BridgesReport>(withQuery('/api/v1/bridges', { tenant }));
  return (
    <>
      <Heading title="Bridges" about="A bridge passes messages to and from another broker." />
      <Card>
        <Await loaded={loaded}>
          {({ items }) => (
            <>
              {items.map(
                ({ name, problem }) =>
                  problem && (
                    <Notice key={name} tone="warn">
                      {name}: {visible(problem)}
                    </Notice>
                  ),
              )}
              <Table
                rows={items}
                keyOf={({ name }) => name}
                columns={COLUMNS}
                empty={
                  <Empty title="There are no bridges">
                    The section <code>bridges</code> of the configuration adds them.
                  </Empty>
                }
              />
            </>
          )}
        </Await>
      </Card>
    </>
  );
}
