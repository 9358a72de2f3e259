import type { VNode } from 'preact';
import type { ResultOf } from '../../api/calls.js';
import { useLoad } from '../loading.js';
import { count } from '../values/format.js';
import { Await, Card, Empty, Heading, Name } from '../widgets/layout.js';
import { type Column, Table } from '../widgets/table.js';

type Listener = ResultOf<'GET /api/v1/stats'>['nodes'][number]['listeners'][number];
type Details = NonNullable<Listener['details']>;

/** A listener that a reload has just removed has no details. */
function detail(
  title: string,
  cell: (details: Details) => VNode | string,
  isNumber = false,
): Column<Listener> {
  return { title, isNumber, cell: ({ details }) => (details ? cell(details) : 'unknown') };
}

function addressOf({ kind, port, path = '', details }: Listener): string {
  const host = details?.host ?? '';
  return kind === 'unix'
    ? `unix:${host}`
    : `${kind}://${host.includes(':') ? `[${host}]` : host}:${port}${path}`;
}

const listed = (words: readonly string[], none: string) => (
  <span class="prose">{words.join(', ') || none}</span>
);

const COLUMNS: readonly Column<Listener>[] = [
  { title: 'Listener', cell: ({ name }) => <strong>{name}</strong> },
  { title: 'Address', cell: listener => <Name text={addressOf(listener)} /> },
  detail('Tenant', ({ tenant }) => (tenant === undefined ? 'by user' : <Name text={tenant} />)),
  detail('Authentication', ({ logins, anonymous }) =>
    listed(anonymous ? [...logins, 'anonymous'] : logins, 'none'),
  ),
  detail('Permissions', ({ rights }) => listed(rights, 'no rules')),
  detail(
    'Connections',
    ({ connections, connectionsMax: max }) => `${count(connections)}${max ? ` of ${count(max)}` : ''}`,
    true,
  ),
  detail('Refused at a limit', ({ refused }) => count(refused), true),
];

export function ListenersPage(): VNode {
  const loaded = useLoad('GET /api/v1/stats', {});
  return (
    <>
      <Heading
        title="Listeners"
        about="The ports of each node, with their sources of authentication and permissions."
      />
      <Await loaded={loaded}>
        {({ nodes }) =>
          nodes.map(({ name, listeners }) => (
            <Card key={name} title={`Node ${name}`}>
              <Table
                rows={listeners}
                keyOf={listener => listener.name}
                columns={COLUMNS}
                empty={
                  <Empty title="This node serves no clients">
                    The section listeners of the configuration opens ports.
                  </Empty>
                }
              />
            </Card>
          ))
        }
      </Await>
    </>
  );
}
